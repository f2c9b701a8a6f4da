package test

import (
	"os/exec"
	"strings"
	"testing"
)

// Recent versions write a frame's page before its head.
func TestSQLiteLogsEachCommitOfAWAL(t *testing.T) {
	n := startNodes(t, nil)
	eachSQLite(t, func(t *testing.T, version string) {
		dir := t.TempDir()
		host := startSQL(t, version)
		host.do("0 .open "+n.sqliteURI(dir+"/db", version), "0 CREATE TABLE t(x); PRAGMA journal_mode = WAL")
		number := host.do("0 SELECT sqlite_version()")
		t.Log("SQLite", number)
		if strings.HasPrefix(number, "3.32.") != (version == "oldest") {
			t.Fatalf("the %s SQLite is %s; want 3.32 as the oldest, and another as the newest", version, number)
		}
		for range 10 {
			host.do("0 INSERT INTO t VALUES(1)")
		}
		host.Kill()
		for _, file := range []string{"/db", "/new"} {
			next := startSQL(t, version)
			equal(t, next.do("0 .open "+n.sqliteURI(dir+file, version), "0 SELECT count(*) FROM t"), "10")
			next.Kill()
		}
	})
}

func TestSQLiteFailsACommitThatItDoesNotUnderstand(t *testing.T) {
	n := startNodes(t, nil)
	eachSQLite(t, func(t *testing.T, version string) {
		for name, c := range map[string]struct{ quirk, locking, reason string }{
			"one-write":      {"merged", ".quirk exclusive", "unknown pieces"},
			"changing-order": {"swapped", ".quirk exclusive", "unknown order"},
			"half-a-frame":   {"half", ".quirk exclusive", "half a frame"},
			"no-write":       {"withheld", "PRAGMA locking_mode = NORMAL", "other frames as committed"},
		} {
			t.Run(name, func(t *testing.T) {
				host := startSQL(t, version)
				open := "0 .open " + n.sqliteURI(t.TempDir()+"/db", version+name)
				host.do("0 .quirk unknown-pager", open, "0 "+c.locking, "0 PRAGMA journal_mode = WAL",
					"0 PRAGMA synchronous = OFF; CREATE TABLE t AS SELECT 1", "0 .quirk "+c.quirk)
				host.refuses(c.reason, "0 INSERT INTO t VALUES(2)")
				equal(t, host.do(open, "0 SELECT count(*) FROM t"), "1")
			})
		}
	})
}

func TestSQLiteLogsACommitThatIsNotAnnounced(t *testing.T) {
	n := startNodes(t, nil)
	eachSQLite(t, func(t *testing.T, version string) {
		host := startSQL(t, version)
		host.do("0 .open "+n.sqliteURI(t.TempDir()+"/db", version), "0 CREATE TABLE t(x)", "0 .quirk unannounced",
			"0 INSERT INTO t VALUES(1)")
		equal(t, host.do("1 .open "+n.sqliteURI(t.TempDir()+"/db", version), "1 SELECT count(*) FROM t"), "1")
	})
}

func TestSQLiteLocksOutAPlainConnectionOfItsProcess(t *testing.T) {
	n := startNodes(t, nil)
	eachSQLite(t, func(t *testing.T, version string) {
		for _, mode := range []string{"WAL", "DELETE"} {
			t.Run(mode, func(t *testing.T) {
				const write, count = "INSERT INTO t VALUES(1)", "SELECT count(*) FROM t"
				host := startSQL(t, version)
				file := t.TempDir() + "/db"
				logged := "0 .open " + n.sqliteURI(file, version+mode)

				// The plain connection comes first. The first refusal must not release its lock.
				host.do("1 .open "+file, "1 PRAGMA journal_mode = "+mode, "1 CREATE TABLE t(x); BEGIN; "+count)
				host.refuses("uses the file without the extension", logged)
				host.refuses("uses the file without the extension", logged)

				host.do("1 .open", logged, "0 "+write, "1 .open "+file)
				host.refuses("locked", "1 "+write)
				host.do("1 .open", "0 "+write)
				refused(t, "locked", exec.Command("sqlite3", file, write))
				equal(t, host.do(logged, "0 "+count), "2")
				equal(t, host.do("2 .open "+n.sqliteURI(file+"2", version+mode), "2 "+count), "2")
			})
		}
	})
}

func TestSQLiteConnectionsTakeTurns(t *testing.T) {
	n := startNodes(t, nil)
	const write, count = "INSERT INTO t VALUES(1)", "SELECT count(*) FROM t"
	host := startSQL(t, "newest")
	open := " .open " + n.sqliteURI(t.TempDir()+"/db", "db")
	host.do("0"+open, "1"+open, "2"+open, "0 CREATE TABLE t(x); BEGIN; "+write, "1 BEGIN; "+count)
	host.refuses("locked", "2 "+write)
	host.refuses("locked", "0 COMMIT") // a reader is left
	host.refuses("locked", "2 "+count) // no new one may starve the writer
	equal(t, host.do("1 COMMIT", "0 COMMIT", "2 "+count), "1")

	host.do("0 PRAGMA journal_mode = WAL; BEGIN; "+write, "1 BEGIN; "+count)
	host.refuses("locked", "2 "+write)
	equal(t, host.do("0 COMMIT; PRAGMA wal_checkpoint(TRUNCATE)", "0 "+write, "1 "+count), "1")
	host.refuses("locked", "0 PRAGMA journal_mode = DELETE")
	equal(t, host.do("1 COMMIT; "+count), "3")

	for _, mode := range []string{"WAL", "DELETE"} {
		equal(t, run(t, n.sqliteHost(t.TempDir()+"/db", mode, "PRAGMA journal_mode = "+mode, "threads")), "200")
	}
}
