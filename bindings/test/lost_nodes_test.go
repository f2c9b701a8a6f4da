package test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/lab/rig/process"
	"github.com/btrlog/btrlog/objstore"
)

// loseAll leaves only the object store, and accepts the loss of a log's end.
func (n nodes) loseAll(t *testing.T, log string) {
	n.Kill()
	for _, node := range n.Nodes {
		cluster.Must(t, node.Wipe())
		node.MustStart(t)
	}
	n.btrlog(t, "log", "recover", "--accept-loss", "--gone", "n1,n2,n3", "--wait", "1s", log)
}

// runUntilTrim kills a host as soon as it has trimmed its log.
func (n nodes) runUntilTrim(t *testing.T, log string, cmd *exec.Cmd) {
	client := n.client(t)
	host := process.MustStart(t, cmd)
	cluster.Must(t, host.Await(t.Context(), "a trim", func() bool {
		info, err := client.Info(cluster.Patient(t), log)
		return err == nil && info.TrimBefore > 1
	}))
	host.Kill()
}

// continuesAfterLoss starts two hosts in turn, which check their rows as in loseHosts. The first
// must find some, and the second those of the first.
func continuesAfterLoss(t *testing.T, host func() *exec.Cmd) {
	least := int64(1)
	for range 2 {
		p := process.MustStart(t, host())
		cluster.Must(t, p.Await(t.Context(), "commits", func() bool { return strings.Count(p.Stdout(), "\n") > 3 }))
		p.Kill()
		rows := rig.Numbers(p.Stdout())
		if rows[0] < least {
			t.Fatalf("want at least %d rows, got %d", least, rows[0])
		}
		least = rows[len(rows)-1]
	}
}

func TestSQLiteSurvivesItsNodes(t *testing.T) {
	n := startNodes(t, nil)
	file := t.TempDir() + "/db"
	n.runUntilTrim(t, "db", n.sqliteHost(file, "db", ""))
	n.loseAll(t, "db")
	continuesAfterLoss(t, func() *exec.Cmd { return n.sqliteHost(t.TempDir()+"/db", "db", "") })
}

// Nothing but the file has the last commit, because its segment is not due for minutes.
func TestSQLiteKeepsAFileWithLostCommits(t *testing.T) {
	n := startNodes(t, nil)
	dir := t.TempDir()
	const query = "SELECT sum(x) FROM t"
	run(t, n.sqlite(dir+"/older", "db", "CREATE TABLE t AS SELECT 1 x"))
	c := connect(t, n, "c")
	c.do("writer db kind sqlite", archiveTo(2, patiently), "close")
	host := startSQL(t, "newest")
	host.do("0 .open "+n.sqliteURI(dir+"/ahead", "db"), "0 INSERT INTO t VALUES(2)")
	host.Kill()
	n.loseAll(t, "db")

	refused(t, "commits that the log has lost", n.sqlite(dir+"/ahead", "db", query))
	equal(t, run(t, n.sqlite(dir+"/older", "db", "INSERT INTO t VALUES(4)", query)), "5")
	equal(t, run(t, n.sqlite(dir+"/new", "db&mode=ro", query)), "5")
	cluster.Must(t, os.Remove(dir+"/ahead-btrlog"))
	equal(t, run(t, n.sqlite(dir+"/ahead", "moved", query)), "3")
}

func TestSQLiteGoesOnBehindAStrayRecordAndOpensFromTheBucket(t *testing.T) {
	n := startNodes(t, nil)
	dir := t.TempDir()
	const query = "SELECT sum(x) FROM t"
	run(t, n.sqlite(dir+"/db", "db", "CREATE TABLE t AS SELECT 1 x"))
	client := n.client(t)
	ctx := cluster.Patient(t)
	cluster.Must(t, client.SetMark(ctx, "db", 0, btrlog.Mark{}))
	w, err := client.OpenWriter(ctx, "db", btrlog.WriterOptions{})
	cluster.Must(t, err)
	stray := cluster.Fill(t, w, 1)
	refused(t, "btrlog log discard", n.sqlite(dir+"/db", "db", query))
	shop := client.As(btrlog.Mark{Kind: "shop"})
	_, err = shop.Create(ctx, "orders", btrlog.LogOptions{})
	cluster.Must(t, err)
	w, err = shop.OpenWriter(ctx, "orders", btrlog.WriterOptions{})
	cluster.Must(t, err)
	cluster.Fill(t, w, 1)
	cluster.Must(t, w.Close(ctx))
	refused(t, "btrlog log info", n.sqlite(dir+"/orders", "orders", query))
	n.btrlog(t, "log", "discard", "--from", fmt.Sprint(stray), "--yes", "db")
	equal(t, run(t, n.sqlite(dir+"/db", "db", "INSERT INTO t VALUES(2)", query)), "3")

	n.btrlog(t, "log", "copy", "--delete-source", "db", "copy")
	n.Kill()
	uri := "file:" + dir + "/restored?vfs=btrlog&mode=ro&archive_only=true&log=copy&store=" + n.StoreURL()
	equal(t, run(t, exec.Command("sqlite3", ":memory:", ".log stderr", ".load "+rig.Library("btrlog_sqlite"),
		".open "+uri, query)), "3")
}

// loseAllBehindAHole leaves a log with a hole, an archived record that no engine would accept, and
// a lost end.
func (n nodes) loseAllBehindAHole(t *testing.T, log, kind string) {
	client := n.client(t).As(btrlog.Mark{Kind: kind})
	ctx := cluster.Patient(t)
	w, err := client.OpenWriter(ctx, log, btrlog.WriterOptions{})
	cluster.Must(t, err)
	hole := w.Committed() + 1
	cluster.Must(t, client.Discard(ctx, log, w.Info().ID, btrlog.LostRange{From: hole, To: hole}))
	w, err = client.OpenWriter(ctx, log, btrlog.WriterOptions{})
	cluster.Must(t, err)
	cluster.Must(t, w.Archive(ctx, cluster.Fill(t, w, 1)))
	n.loseAll(t, log)
}

func TestSlateDBSurvivesAHole(t *testing.T) {
	n := startNodes(t, nil)
	store := t.TempDir()
	host := func() *exec.Cmd { return rig.Command("slatedb_host", n.list, store, "load") }
	first := process.MustStart(t, host())
	cluster.Must(t, first.Await(t.Context(), "commits", func() bool { return strings.Count(first.Stdout(), "\n") > 3 }))
	first.Kill()
	n.loseAllBehindAHole(t, "slatedb.db", "slatedb")
	continuesAfterLoss(t, host)
}

func TestRocksDBSurvivesAHole(t *testing.T) {
	n := startNodes(t, nil)
	n.createRocks(t, "db")
	dir := t.TempDir() + "/db"
	run(t, n.rocksHost("db", dir, "open put save"))
	n.loseAllBehindAHole(t, "db", "rocksdb")
	run(t, n.rocks("ldb", "db", copyOf(t, dir+".saved"), "put", "after", "loss"))
	equal(t, matches(`(key|after)`, run(t, n.rocks("ldb", "db", copyOf(t, dir+".saved"), "scan"))), "after key")
}

// Nodes upload segments in any order, so the bucket may lack one and have the next.
func TestSQLiteSurvivesAHoleInTheArchive(t *testing.T) {
	// So many changes make the log write every page again, and what precedes them is then not
	// needed.
	rewrite := slices.Repeat([]string{"REPLACE INTO ballast(rowid, b) VALUES(1, randomblob(1000000))"}, 30)
	for name, c := range map[string]struct {
		behind []string
		sum    int
	}{
		"the last commit needs the hole": {sum: 1},
		"it does not":                    {behind: rewrite, sum: 1 + 2 + 4},
	} {
		t.Run(name, func(t *testing.T) {
			n := startNodes(t, nil)
			dir := t.TempDir()
			client := n.client(t)
			ctx := cluster.Patient(t)
			store, root := client.ObjectStore()
			archive := func(statements ...string) (keys []string) {
				run(t, n.sqlite(dir+"/old", "db", statements...))
				r, err := client.OpenReader(ctx, "db")
				cluster.Must(t, err)
				tail, err := r.Tail(ctx)
				cluster.Must(t, errors.Join(err, r.AwaitArchived(ctx, tail)))
				for _, folder := range []string{"arch/", "pack/"} {
					for object, err := range objstore.All(ctx, store, root+folder) {
						cluster.Must(t, err)
						keys = append(keys, object.Key)
					}
				}
				return keys
			}
			before := archive("CREATE TABLE t AS SELECT 1 x", "CREATE TABLE ballast(b)")
			n.btrlog(t, "log", "hold", "db", "reader") // so that no trim passes the hole
			upToHole := archive("INSERT INTO t VALUES(2)")
			archive(append(c.behind, "INSERT INTO t VALUES(4)")...)
			for _, key := range upToHole {
				if !slices.Contains(before, key) {
					cluster.Must(t, store.Delete(ctx, key))
				}
			}
			n.loseAll(t, "db")
			if lost := n.info(t, "db").Lost; len(lost) != 2 {
				t.Fatalf("want a hole and a lost end, got %+v", lost)
			}

			const query = "SELECT sum(x) FROM t"
			if c.behind == nil {
				refused(t, "commits that the log has lost", n.sqlite(dir+"/old", "db", query))
			}
			equal(t, run(t, n.sqlite(dir+"/new", "db", "INSERT INTO t VALUES(8)", query)), fmt.Sprint(c.sum+8))
			equal(t, run(t, n.sqlite(dir+"/next", "db", query, "PRAGMA integrity_check")), fmt.Sprint(c.sum+8, "\nok"))
			equal(t, n.restored(t, "db", query), fmt.Sprint(c.sum+8))
			equal(t, n.restored(t, "db", query, "--at", fmt.Sprint(n.history(t, "db").Newest.LSN-1)), fmt.Sprint(c.sum))
		})
	}
}

func TestRocksDBSurvivesItsNodes(t *testing.T) {
	n := startNodes(t, nil)
	n.createRocks(t, "db")
	dir := t.TempDir() + "/db"
	run(t, n.rocksHost("db", dir, "open put"))
	run(t, n.rocksHost("db", dir, "open put save"))
	trim := process.MustStart(t, n.trimCommand("db", dir+".saved"))
	cluster.Must(t, trim.Await(cluster.Patient(t), "a wait for the archive", func() bool {
		return strings.Contains(trim.Stderr(), "waiting for the archive")
	}))
	equal(t, n.info(t, "db").TrimBefore, 1)
	n.btrlog(t, "log", "fence", "db") // this ends the segment
	cluster.Must(t, trim.Wait())
	n.wantTrimmed(t, "db")

	run(t, n.rocksHost("db", dir, "open put-at-exit"))
	n.loseAll(t, "db")
	refused(t, "has lost", n.rocksHost("db", dir, "open"))
	run(t, n.rocks("ldb", "db", copyOf(t, dir+".saved"), "put", "after", "loss"))
	equal(t, matches(`(key|end|after)`, run(t, n.rocks("ldb", "db", copyOf(t, dir+".saved"), "scan"))), "after key")
	equal(t, run(t, n.rocks("ldb", "moved?adopt:true", dir, "put", "a", "b")), "OK")
	equal(t, run(t, n.rocks("ldb", "moved", dir, "get", "end")), "value")
}

func TestSlateDBSurvivesItsNodes(t *testing.T) {
	n := startNodes(t, nil)
	store := t.TempDir()
	host := func() *exec.Cmd { return rig.Command("slatedb_host", n.list, store, "load") }
	n.runUntilTrim(t, "slatedb.db", host())
	n.loseAll(t, "slatedb.db")
	continuesAfterLoss(t, host)
}

func TestEveryLanguageWaitsForTheArchive(t *testing.T) {
	n := startNodes(t, nil)
	for _, language := range []string{"c", "cpp", "rust", "python", "python-async", "java"} {
		t.Run(language, func(t *testing.T) {
			d := connect(t, n, language)
			d.do("create @", "writer @", appendBytes(1, patiently), syncTo(1, patiently), "reader @")
			d.returnsLSN("archived", 0)
			d.fails(archiveTo(2, patiently), "invalid") // nothing has that LSN yet
			d.do(archiveTo(1, patiently))
			d.returnsLSN("archived", 1)
		})
	}
}
