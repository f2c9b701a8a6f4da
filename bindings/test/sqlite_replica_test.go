package test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
)

var bankHosts = flag.Int("bank-hosts", 2, "writers in turn beside the replicas of a bank")

const follow = "&mode=ro&follow=true"

// The bank has 200 accounts on many pages. Each transfer also raises its count.
const (
	createBank = "CREATE TABLE ballast(b); CREATE TABLE transfers AS SELECT 0 n; " +
		"CREATE TABLE accounts(id INTEGER PRIMARY KEY, balance, name); " +
		"WITH RECURSIVE s(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM s WHERE i < 199) " +
		"INSERT INTO accounts SELECT i, 100, randomblob(1000) FROM s"
	bankTotal = 200 * 100
)

// transfer moves money. Now and then it also rewrites the file, or takes several records.
func transfer(random *rand.Rand) string {
	amount := random.IntN(50)
	sql := fmt.Sprintf("BEGIN; UPDATE accounts SET balance = balance - %d WHERE id = %d; "+
		"UPDATE accounts SET balance = balance + %d WHERE id = %d; UPDATE transfers SET n = n + 1; ",
		amount, random.IntN(200), amount, random.IntN(200))
	switch random.IntN(20) {
	case 0:
		return sql + "DELETE FROM ballast; COMMIT; VACUUM"
	case 1:
		return sql + "REPLACE INTO ballast(rowid, b) VALUES(2, randomblob(2500000)); COMMIT"
	case 2, 3:
		return sql + ballast + "; COMMIT"
	}
	return sql + "COMMIT"
}

// auditor reads a bank through a replica.
type auditor struct {
	sqlDriver
	newest atomic.Int64 // the highest count of transfers that any of its connections has seen
	reads  int
}

// number is like do, but may run beside the test's goroutine.
func (a *auditor) number(connection int, sql string) int64 {
	_, _ = fmt.Fprintln(a.In, connection, sql) // the answer notices a process that has ended
	answer, _ := a.answer()
	if !strings.HasPrefix(answer, "ok ") {
		a.t.Errorf("%s: got %q; %s", sql, answer, a.Tail())
		return -1
	}
	return append(rig.Numbers(answer), 0)[0]
}

// audit reads one half of the accounts, lets others act, and then reads the rest.
func (a *auditor) audit(connection int, meanwhile func()) {
	count := a.number(connection, "BEGIN; SELECT n FROM transfers")
	if count < a.newest.Load() {
		a.t.Errorf("the replica has gone back from %d transfers to %d", a.newest.Load(), count)
	}
	a.newest.Store(count)
	sum := a.number(connection, "SELECT sum(balance) FROM accounts WHERE id < 100")
	meanwhile()
	sum += a.number(connection, "SELECT sum(balance) FROM accounts WHERE id >= 100")
	again := a.number(connection, "SELECT n FROM transfers")
	intact := a.number(connection, "SELECT count(*) FROM pragma_quick_check WHERE quick_check = 'ok'; COMMIT")
	if sum != bankTotal || again != count || intact != 1 {
		a.t.Errorf("one transaction has read the sum %d, %d and then %d transfers, and %d for its check", sum, count,
			again, intact)
	}
	a.reads++
}

// run nests short transactions in longer ones, whose caches are too small to hide anything.
func (a *auditor) run(done *atomic.Bool) {
	goOn := func() bool { return !done.Load() && !a.t.Failed() }
	outlast := func(transfers int64, read func()) func() {
		return func() {
			for until := a.newest.Load() + transfers; a.newest.Load() < until && goOn(); {
				read()
			}
		}
	}
	short := func() { a.audit(0, func() {}) }
	long := func() { a.audit(1, outlast(5, short)) }
	for goOn() {
		a.audit(2, outlast(80, long))
	}
}

func TestSQLiteReplicasShowABankThatAddsUp(t *testing.T) {
	n := startNodes(t, nil)
	t.Log("seed", *seed)
	random := rand.New(rand.NewPCG(*seed, 0))
	n.createHurried(t, "bank")
	run(t, n.sqlite(t.TempDir()+"/db", "bank", createBank))

	var auditors []*auditor
	var done atomic.Bool
	var running sync.WaitGroup
	stop := func() {
		done.Store(true)
		running.Wait()
	}
	defer stop()
	for _, version := range []string{"oldest", "newest"} {
		a := &auditor{sqlDriver: startSQL(t, version)}
		uri := n.sqliteURI(t.TempDir()+"/replica", "bank") + follow
		for connection := range 3 {
			a.do(fmt.Sprint(connection, " .open ", uri))
			a.do(fmt.Sprint(connection, " PRAGMA cache_size = ", 2000>>(5*connection)))
		}
		auditors = append(auditors, a)
		running.Go(func() { a.run(&done) })
	}

	var host sqlDriver
	for round := range *bankHosts {
		host = startSQL(t, "newest")
		host.do("0 .open "+n.sqliteURI(t.TempDir()+"/db", "bank"), "0 PRAGMA journal_mode = DELETE",
			fmt.Sprintf("0 PRAGMA page_size = %d; VACUUM", 1024<<(round%4)),
			"0 PRAGMA journal_mode = "+[]string{"WAL", "TRUNCATE"}[round%2])
		begun := host.lsn(0)
		wait.For(t, "a trim", func() bool {
			for range 20 {
				host.do("0 " + transfer(random))
			}
			return n.info(t, "bank").TrimBefore > begun
		})
		// The kill comes during a transaction of many records.
		_, err := fmt.Fprintln(host.In, "0 REPLACE INTO ballast(rowid, b) VALUES(3, randomblob(9000000))")
		cluster.Must(t, err)
		n.awaitRecord(t, "bank", n.tail(t, "bank")+1, host.Kill)
	}
	host = startSQL(t, "newest")
	count := host.do("0 .open "+n.sqliteURI(t.TempDir()+"/db", "bank"), "0 SELECT n FROM transfers")
	stop()
	for _, a := range auditors {
		equal(t, a.do(fmt.Sprint("0 PRAGMA btrlog_wait = ", host.lsn(0)), "0 SELECT n FROM transfers"), count)
		equal(t, a.do("0 PRAGMA integrity_check"), "ok")
		t.Logf("%d transactions have read up to %s transfers", a.reads, count)
	}
}

func (n nodes) tail(t *testing.T, log string) btrlog.LSN {
	t.Helper()
	r, err := n.client(t).OpenReader(cluster.Patient(t), log)
	cluster.Must(t, err)
	tail, err := r.Tail(cluster.Patient(t))
	cluster.Must(t, err)
	return tail
}

// awaitRecord acts as soon as a record is committed.
func (n nodes) awaitRecord(t *testing.T, log string, lsn btrlog.LSN, act func()) {
	t.Helper()
	r, err := n.client(t).OpenReader(cluster.Patient(t), log)
	cluster.Must(t, err)
	_, err = r.Await(cluster.Patient(t), lsn)
	cluster.Must(t, err)
	act()
}

// trimPast writes until the log is trimmed beyond an LSN.
func (n nodes) trimPast(t *testing.T, log string, host sqlDriver, lsn btrlog.LSN) {
	t.Helper()
	client := n.client(t)
	wait.For(t, "a trim", func() bool {
		host.do("0 " + ballast)
		info, err := client.Info(cluster.Patient(t), log)
		return err == nil && info.TrimBefore > lsn
	})
}

func TestSQLiteReplicaCatchesUpBehindATrim(t *testing.T) {
	n := startNodes(t, nil)
	n.createHurried(t, "db")
	host := startSQL(t, "newest")
	host.do("0 .open "+n.sqliteURI(t.TempDir()+"/db", "db"), "0 PRAGMA journal_mode = WAL; CREATE TABLE ballast(b)",
		"0 CREATE TABLE t AS SELECT 1 x")
	replica := startSQL(t, "newest")
	open := " .open " + n.sqliteURI(t.TempDir()+"/db", "db") + follow
	replica.do("0"+open, "1"+open, "1 BEGIN; SELECT count(*) FROM ballast")
	replica.Pause()
	host.do("0 UPDATE t SET x = 2")
	n.trimPast(t, "db", host, host.lsn(0)+10) // more than the replica can have asked for
	host.do("0 UPDATE t SET x = x + 1")
	replica.Resume()
	equal(t, replica.do("0 PRAGMA btrlog_wait", "0 SELECT x FROM t"), "3")
	equal(t, replica.do("0 PRAGMA integrity_check"), "ok")
	equal(t, replica.do("1 SELECT x FROM t"), "1")
	replica.refuses("end it before you wait", "1 PRAGMA btrlog_wait")
	equal(t, replica.do("1 COMMIT; SELECT x FROM t"), "3")
}

// Nodes serve trimmed records for a while, so these readers use only the bucket.
func TestSQLiteReadersBeginAgainWhenTheirRecordsAreGone(t *testing.T) {
	n := startNodes(t, nil)
	n.createHurried(t, "db")
	host := startSQL(t, "newest")
	host.do("0 .open "+n.sqliteURI(t.TempDir()+"/db", "db"), "0 CREATE TABLE ballast(b)",
		"0 CREATE TABLE t AS SELECT 1 x, randomblob(2000000) b")
	n.awaitArchived(t, "db", host.lsn(0))
	fromBucket := "?vfs=btrlog&log=db&timeout=1m&mode=ro&archive_only=true&store=" + n.StoreURL()
	replica := startSQL(t, "newest")
	replica.do("0 .open file:" + t.TempDir() + "/db" + fromBucket + "&follow=true")
	replica.Pause()
	opener := startSQL(t, "newest")
	file := t.TempDir() + "/db"
	_, err := fmt.Fprintln(opener.In, "0 .open file:"+file+fromBucket)
	cluster.Must(t, err)
	// The marker is written just before the replay. A pause between two looks would miss that.
	for ctx := cluster.Patient(t); ctx.Err() == nil; {
		if marker, err := os.Stat(file + "-btrlog"); err == nil && marker.Size() > 0 {
			break
		}
	}
	opener.Pause()

	host.do("0 UPDATE t SET x = 2", "0 "+ballast, "0 "+ballast)
	n.awaitArchived(t, "db", host.lsn(0))
	store, root := n.client(t).ObjectStore()
	var keys []string
	for _, folder := range []string{"arch/", "pack/"} {
		for object, err := range objstore.All(cluster.Patient(t), store, root+folder) {
			cluster.Must(t, err)
			keys = append(keys, object.Key)
		}
	}
	n.trimPast(t, "db", host, host.lsn(0))
	n.awaitArchived(t, "db", host.lsn(0))
	for _, key := range keys { // as the collector does, some minutes later
		cluster.Must(t, store.Delete(cluster.Patient(t), key))
	}
	opener.Resume()
	replica.Resume()
	answer, err := opener.answer()
	cluster.Must(t, err)
	equal(t, answer, "ok ")
	equal(t, opener.do("0 PRAGMA quick_check"), "ok")
	equal(t, replica.do("0 PRAGMA btrlog_wait", "0 SELECT x FROM t"), "2")
	equal(t, replica.do("0 PRAGMA quick_check"), "ok")
}

func TestSQLiteReadsWhileItsWriterTrims(t *testing.T) {
	n := startNodes(t, nil)
	n.createHurried(t, "db")
	n.runUntilTrim(t, "db", n.sqliteHost(t.TempDir()+"/db", "db", ""))
	host := startSQL(t, "newest")
	host.do("0 .open "+n.sqliteURI(t.TempDir()+"/db", "db"), "0 CREATE TABLE ballast(b)")
	go func() {
		for err := error(nil); err == nil; _, err = host.answer() { // until the test's end kills the host
			_, _ = fmt.Fprintln(host.In, "0", ballast)
		}
	}()
	reader := startSQL(t, "newest")
	kept := t.TempDir() + "/db"
	oldest := n.info(t, "db").TrimBefore
	opens := 0
	for trims := 0; trims < *sqlRounds || opens < 5**sqlRounds; opens += 2 {
		for _, file := range []string{kept, t.TempDir() + "/db"} {
			equal(t, reader.do("0 .open "+n.sqliteURI(file, "db")+"&mode=ro", "0 PRAGMA quick_check"), "ok")
		}
		n.restored(t, "db", "")
		if now := n.info(t, "db").TrimBefore; now > oldest {
			oldest = now
			trims++
		}
	}
	frozen := reader.lsn(0)
	n.awaitRecord(t, "db", frozen+5, func() { equal(t, reader.lsn(0), frozen) })
	reader.refuses("add follow=true", fmt.Sprint("0 PRAGMA btrlog_wait = ", frozen+1))
	t.Logf("%d opens have succeeded", opens)
}

func TestSQLiteReplicaReadsYourWritesAndOutlastsAnOutage(t *testing.T) {
	n := startNodes(t, nil)
	host := startSQL(t, "newest")
	written := "0 .open " + n.sqliteURI(t.TempDir()+"/db", "db")
	host.do(written, "0 PRAGMA journal_mode = WAL; CREATE TABLE t(x)")
	replica := startSQL(t, "oldest")
	file := t.TempDir() + "/db"
	open := "0 .open " + n.sqliteURI(file, "db") + follow
	replica.do(open)
	equal(t, replica.do("0 PRAGMA btrlog_role"), "replica")
	equal(t, replica.do("0 PRAGMA journal_mode = WAL"), "wal")
	replica.refuses("readonly", "0 INSERT INTO t VALUES(0)")
	readsOwnWrite := func(x int) {
		host.do(fmt.Sprintf("0 INSERT INTO t VALUES(%d)", x))
		replica.do(fmt.Sprint("0 PRAGMA btrlog_wait = ", host.lsn(0)))
		equal(t, replica.do("0 SELECT max(x) FROM t"), fmt.Sprint(x))
	}
	for x := range 100 {
		readsOwnWrite(x)
	}
	equal(t, n.info(t, "db").Epoch, 1)

	impatient := strings.Replace(n.sqliteURI(t.TempDir()+"/db", "db"), "timeout=1m", "timeout=3s", 1)
	replica.do("1 .open " + impatient + follow)
	n.Kill()
	equal(t, replica.do("0 SELECT max(x) FROM t"), "99")
	replica.refuses("and not yet 9999", "1 PRAGMA btrlog_wait = 9999")
	replica.do("1 .open")
	for _, node := range n.Nodes {
		node.MustStart(t)
	}
	readsOwnWrite(100)

	// The file is a copy like any other, also after a crash.
	replica.Kill()
	replica = startSQL(t, "newest")
	replica.do(open)
	readsOwnWrite(101)
	replica.do("0 .open "+n.sqliteURI(file, "db"), "0 INSERT INTO t VALUES(102)", open)

	n.btrlog(t, "log", "delete", "--yes", "db")
	wait.For(t, "the replica to notice the deletion", func() bool {
		return strings.Contains(replica.try("0 SELECT count(*) FROM t"), "not found")
	})
}

func TestSQLiteReplicasAfterAnAcceptedLoss(t *testing.T) {
	n := startNodes(t, nil)
	dir := t.TempDir()
	const query = "0 SELECT sum(x) FROM t"
	run(t, n.sqlite(dir+"/first", "db", "CREATE TABLE t(x)"))
	behind := startSQL(t, "newest")
	behind.do("0 .open " + n.sqliteURI(dir+"/behind", "db") + follow)
	behind.Pause()
	// This commit answers the request that the paused replica has left, so it never gets the next.
	run(t, n.sqlite(dir+"/first", "db", "INSERT INTO t VALUES(1)"))
	connect(t, n, "c").do("writer db kind sqlite", archiveTo(3, patiently), "close")
	ahead := startSQL(t, "newest")
	ahead.do("0 .open " + n.sqliteURI(dir+"/ahead", "db") + follow)
	host := startSQL(t, "newest")
	host.do("0 .open "+n.sqliteURI(dir+"/second", "db"), "0 INSERT INTO t VALUES(2)")
	equal(t, ahead.do("0 PRAGMA btrlog_wait", query), "3")
	host.Kill()
	n.loseAll(t, "db")
	run(t, n.sqlite(dir+"/third", "db", "INSERT INTO t VALUES(4)"))

	behind.Resume()
	equal(t, behind.do("0 PRAGMA btrlog_wait", query), "5")
	ahead.refuses("commits that the log has lost", "0 PRAGMA btrlog_wait")
	ahead.refuses("commits that the log has lost", query)
	ahead.refuses("commits that the log has lost", "0 .open "+n.sqliteURI(dir+"/ahead", "db")+follow)
	equal(t, n.restored(t, "db", query[2:]), "5")
	equal(t, n.restored(t, "db", query[2:], "--at", "4"), "1")
}
