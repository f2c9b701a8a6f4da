package test

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// awaitRefusal repeats a command until it fails for a reason.
func (d sqlDriver) awaitRefusal(reason, command string) {
	d.t.Helper()
	wait.For(d.t, command+" to fail with "+reason, func() bool {
		answer := d.try(command)
		return strings.HasPrefix(answer, "error ") && strings.Contains(answer, reason)
	})
}

// threeRows fit into one page, so that SQLite's cache has all that a statement needs.
const threeRows = "CREATE TABLE IF NOT EXISTS t(x PRIMARY KEY); REPLACE INTO t VALUES(1), (2), (3)"

func TestSQLiteStopsReadingWhenItIsFenced(t *testing.T) {
	eachJournal(t, func(t *testing.T, version, mode string) {
		n := startNodes(t, nil)
		old := startSQL(t, version)
		open := " .open " + n.sqliteURI(t.TempDir()+"/db", "db")
		old.do("0"+open, "0 PRAGMA journal_mode = "+mode, "0 "+threeRows, "1"+open, "1 BEGIN; "+sumOfT,
			"2"+open, "2 .prepare SELECT a.x FROM t a, t b", "2 .step")

		startSQL(t, version).do("0 .open "+n.sqliteURI(t.TempDir()+"/db", "db"), "0 DELETE FROM t")
		old.awaitRefusal("has lost the log", "0 "+sumOfT)
		old.refuses("has lost the log", "0 SELECT btrlog_role()")
		old.refuses("has lost the log", "1 "+sumOfT)
		old.try("2 .step") // SQLite gives the row at which it is interrupted
		old.refuses("interrupted", "2 .step")
		equal(t, n.info(t, "db").Epoch, 2)
	})
}

func TestSQLiteReadsOnlyUnderALease(t *testing.T) {
	eachJournal(t, func(t *testing.T, version, mode string) {
		n := startNodes(t, nil)
		host := startSQL(t, version)
		open := " .open " + n.impatientURI(t.TempDir()+"/db", "db") + "&takeover_after=1s"
		host.persist("0"+open, "0 PRAGMA journal_mode = "+mode, "0 "+threeRows, "1"+open)

		// Each of these must notice by itself, without the failure of another statement.
		for _, c := range [][2]string{
			{"1 " + sumOfT, "1 " + sumOfT},
			{"1 " + sumOfT, "1 SELECT btrlog_role()"},
			{"1 SAVEPOINT open; " + sumOfT, "1 " + sumOfT},
		} {
			host.persist(c[0])
			n.Signal(syscall.SIGSTOP)
			host.awaitRefusal("may have lost the log", c[1])
			n.Signal(syscall.SIGCONT)
			host.try("1 ROLLBACK") // there may be no transaction
			equal(t, host.persist("1 "+sumOfT), "6")
		}
		equal(t, n.info(t, "db").Epoch, 1)
	})
}

// The former host gets its statement before any of its threads has run again, and no node answers.
func TestSQLiteShowsNoOldRowsAfterAPause(t *testing.T) {
	n := startNodes(t, nil)
	old := startSQL(t, "newest")
	old.persist("0 .open "+n.impatientURI(t.TempDir()+"/db", "db")+"&takeover_after=3s", "0 "+threeRows)
	next := startSQL(t, "newest")
	// The standby must wait for the writer's lease, although its own setting is shorter.
	next.do("0 .open " + n.sqliteURI(t.TempDir()+"/db", "db") + "&standby=true&takeover_after=500ms")
	old.do("0 BEGIN; " + sumOfT)

	old.Pause()
	next.await("writer", "0 SELECT btrlog_role()")
	next.do("0 DELETE FROM t")
	n.Signal(syscall.SIGSTOP)
	defer n.Signal(syscall.SIGCONT)
	old.send("0 " + sumOfT)
	old.Resume()
	answer, err := old.answer()
	if err != nil || !strings.Contains(answer, "lost the log") {
		t.Fatalf("got %q, %v; want a refusal", answer, err)
	}
}

func TestSQLiteStaysFencedUntilItsProgramAsks(t *testing.T) {
	n := startNodes(t, nil)
	dir := t.TempDir()
	cluster.Must(t, os.Symlink(dir, dir+"/link"))
	old := startSQL(t, "newest")
	open := "0 .open " + n.sqliteURI(dir+"/db", "db")
	old.do(open, "0 CREATE TABLE t(x)", open, "0 INSERT INTO t VALUES(1)", "0 .open")

	next := startSQL(t, "newest")
	next.do("0 .open " + n.sqliteURI(t.TempDir()+"/db", "db"))
	epoch := n.info(t, "db").Epoch
	const advice = "SELECT btrlog_allow_takeover('db')"
	for _, again := range []string{
		open, open + "&takeover_after=3s", strings.Replace(open, n.list, n.Nodes[1].Address, 1),
		"0 .open " + n.sqliteURI(dir+"/link/db", "db"), "0 .open " + n.sqliteURI(dir+"/other", "db"),
	} {
		old.refuses(advice, again)
	}
	next.do("0 INSERT INTO t VALUES(2)")
	equal(t, old.do(open+"&mode=ro", "0 "+sumOfT), "3")
	old.do("1 .open :memory:", "1 SELECT btrlog_allow_takeover('another')")
	old.refuses(advice, open)
	equal(t, n.info(t, "db").Epoch, epoch)

	// The permission is for one takeover.
	equal(t, old.do("1 "+advice, open, "0 INSERT INTO t VALUES(4)", "0 "+sumOfT), "7")
	next.awaitRefusal("has lost the log", "0 "+sumOfT)
	reopen := "0 .open " + n.sqliteURI(t.TempDir()+"/db", "db")
	next.refuses(advice, reopen)
	next.do("1 .open :memory:", "1 "+advice, reopen)
	old.refuses(advice, open)
}

func TestSQLiteKeepsNoPermissionForALaterFailover(t *testing.T) {
	n := startNodes(t, nil)
	old := startSQL(t, "newest")
	open := "0 .open " + n.sqliteURI(t.TempDir()+"/db", "db")
	const allow = "1 SELECT btrlog_allow_takeover('db')"
	old.do(open, "0 "+threeRows, "1 .open :memory:", allow)

	startSQL(t, "newest").do("0 .open "+n.sqliteURI(t.TempDir()+"/db", "db"), "0 INSERT INTO t VALUES(4)")
	old.awaitRefusal("has lost the log", "0 "+sumOfT)
	old.refuses("this host was fenced", open)
	equal(t, old.do(allow, open, "0 "+sumOfT), "10")
}

func TestSQLiteFilesOfOneProcessDoNotTakeTheLogBack(t *testing.T) {
	n := startNodes(t, nil)
	host := startSQL(t, "newest")
	first := "0 .open " + n.sqliteURI(t.TempDir()+"/db", "db")
	host.do(first, "0 CREATE TABLE t(x)", "1 .open "+n.sqliteURI(t.TempDir()+"/db", "db"))
	host.awaitRefusal("by opening another", "0 "+sumOfT)
	host.refuses("this host was fenced", first)
	equal(t, host.do("1 INSERT INTO t VALUES(1)", "1 .open", first, "0 "+sumOfT), "1")
}
