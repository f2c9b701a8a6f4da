package test

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// serviceURI creates no log.
func (n nodes) serviceURI(file, log string) string {
	return "file:" + file + "?vfs=btrlog&timeout=1m&nodes=" + n.list + "&log=" + log
}

// sqliteURI lets a plain writer create its log.
func (n nodes) sqliteURI(file, log string) string { return n.serviceURI(file, log) + "&create=true" }

func (n nodes) createSQLite(t *testing.T, log string) {
	t.Helper()
	n.btrlog(t, "log", "create", "--kind", "sqlite", log)
}

func (n nodes) sqliteHost(file, log string, args ...string) *exec.Cmd {
	return rig.Command("sqlite_host", append([]string{rig.Built("programs/btrlog_sqlite"), n.sqliteURI(file, log)},
		args...)...)
}

// sqlite runs the stock shell. If an open fails, that shell goes on with an empty database.
func (n nodes) sqlite(file, log string, commands ...string) *exec.Cmd {
	return exec.Command("sqlite3", append([]string{":memory:", ".log stderr", ".load " + rig.Library("btrlog_sqlite"),
		".open " + n.sqliteURI(file, log)}, commands...)...)
}

func TestSQLiteLosesHosts(t *testing.T) {
	t.Parallel()
	for name, setup := range map[string]string{
		"wal":     "PRAGMA journal_mode = WAL; PRAGMA synchronous = OFF",
		"journal": "PRAGMA page_size = 1024; PRAGMA auto_vacuum = FULL",
	} {
		t.Run(name, func(t *testing.T) {
			n := startNodes(t, nil)
			loseHosts(t, n, func(dir string) *exec.Cmd { return n.sqliteHost(dir+"/db", "db", setup) })
			n.wantTrimmed(t, "db")
		})
	}
}

var databases = flag.Int("databases", 250, "open at once in TestSQLiteHoldsAThousandDatabases; at most 1000")

// Each database may take four descriptors, so a thousand fit into the common limit of 4,096.
func TestSQLiteHoldsAThousandDatabases(t *testing.T) {
	n := startNodes(t, nil)
	count := *databases
	limit := fmt.Sprint("--nofile=", 4*count+96)
	for _, rows := range []int{count, 2 * count} {
		host := n.sqliteHost(t.TempDir()+"/%d", "db-%d", "PRAGMA journal_mode = WAL", fmt.Sprint(count))
		equal(t, run(t, exec.Command("prlimit", append([]string{limit}, host.Args...)...)), fmt.Sprint(rows))
	}
}

// An exporter's hold is always somewhat behind. It must not stop the trims altogether.
func TestSQLiteTrimsUpToAHold(t *testing.T) {
	n := startNodes(t, nil)
	file := t.TempDir() + "/db"
	client := n.client(t)
	n.btrlog(t, "log", "create", "db")
	cluster.Must(t, client.SetHold(cluster.Patient(t), "db", btrlog.Hold{Name: "export", From: 2}))
	host := process.MustStart(t, n.sqliteHost(file, "db", ""))
	cluster.Must(t, host.Await(t.Context(), "a trim", func() bool {
		info, err := client.Info(cluster.Patient(t), "db")
		return err == nil && info.TrimBefore == 2
	}))
	host.Kill()
	cluster.Must(t, client.SetHold(cluster.Patient(t), "db", btrlog.Hold{Name: "export", From: 3}))
	equal(t, run(t, n.sqlite(file, "db", "PRAGMA integrity_check")), "ok")
	equal(t, n.info(t, "db").TrimBefore, 3)
}

func TestSQLiteImportsAndChangesModes(t *testing.T) {
	n := startNodes(t, nil)
	dir := t.TempDir()
	run(t, exec.Command("sqlite3", dir+"/a",
		"CREATE TABLE t AS SELECT randomblob(3000) x FROM generate_series(1, 900)"))
	for _, change := range []string{
		"PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL", "PRAGMA locking_mode = EXCLUSIVE",
		"PRAGMA journal_mode = PERSIST; PRAGMA page_size = 65536; VACUUM", "PRAGMA journal_mode = OFF",
		"PRAGMA page_size = 512; VACUUM; PRAGMA journal_mode = WAL", "DELETE FROM t WHERE rowid > 9; VACUUM",
		"PRAGMA journal_mode = MEMORY; PRAGMA mmap_size = 9000000",
	} {
		out := strings.Fields(run(t, n.sqlite(dir+"/a", "db", change,
			"UPDATE t SET x = randomblob(2000) WHERE rowid % 9 = 0", ".sha3sum")))
		epoch := n.info(t, "db").Epoch
		for _, file := range []string{dir + "/follower", t.TempDir() + "/new"} {
			equal(t, run(t, n.sqlite(file, "db&mode=ro", "PRAGMA integrity_check", ".sha3sum")), "ok\n"+out[len(out)-1])
		}
		equal(t, n.info(t, "db").Epoch, epoch)
	}
}

// The host dies between the records of a transaction.
func TestSQLiteIgnoresHalfATransaction(t *testing.T) {
	n := startNodes(t, nil)
	dir := t.TempDir()
	run(t, n.sqlite(dir+"/a", "whole", "CREATE TABLE t(x)", "INSERT INTO t VALUES(randomblob(2500000))"))
	client := n.client(t)
	n.btrlog(t, "log", "create", "half")
	r, err := client.OpenReader(cluster.Patient(t), "whole")
	cluster.Must(t, err)
	w, err := client.OpenWriter(cluster.Patient(t), "half", btrlog.WriterOptions{})
	cluster.Must(t, err)
	for record, err := range r.Scan(cluster.Patient(t), 1, 4) {
		cluster.Must(t, err)
		_, err = w.Append(cluster.Patient(t), record.Data)
		cluster.Must(t, err)
	}
	cluster.Must(t, w.Close(cluster.Patient(t)))
	for _, want := range []string{"1", "2", "3"} {
		equal(t, run(t, n.sqlite(dir+"/"+want, "half", "INSERT INTO t VALUES(1)", "SELECT count(*) FROM t")), want)
		equal(t, n.restored(t, "half", "SELECT count(*) FROM t"), want)
	}
}

func TestSQLiteRefusesMistakesAndFencesNobody(t *testing.T) {
	n := startNodes(t, nil)
	dir := t.TempDir()
	const create, query = "CREATE TABLE t AS SELECT 7", "SELECT * FROM t"
	run(t, n.sqlite(dir+"/changed", "db", "PRAGMA journal_mode=PERSIST", create))
	run(t, exec.Command("sqlite3", dir+"/changed", "CREATE TABLE more(x)"))
	run(t, exec.Command("sqlite3", dir+"/foreign", create))
	run(t, n.sqliteHost(dir+"/replaced", "crashed", "", "1"))
	run(t, exec.Command("cp", dir+"/foreign", dir+"/replaced"))
	connect(t, n, "c").do("create text", "writer text", "append 50 60000", "close")
	host := process.MustStart(t, n.sqliteHost(dir+"/busy", "db", ""))
	_, err := host.FirstLine(cluster.Patient(t))
	cluster.Must(t, err)
	host.Pause()
	for _, mistake := range [][3]string{
		{"changed", "db", "changed without the extension"}, {"foreign", "db", "not its copy"},
		{"busy", "db", "another process"}, {"busy", "db", "mode=ro"}, {"busy", "db", "btrlog mount"},
		{"new", "text", "not from this version"}, {"changed", "typo", "not found"},
		{"new", "db&keyfile=x", "unknown option"}, {"replaced", "crashed", "without the extension"},
	} {
		refused(t, mistake[2], n.sqlite(dir+"/"+mistake[0], mistake[1], query))
	}
	equal(t, n.info(t, "db").Epoch+n.info(t, "text").Epoch, 3)
	equal(t, run(t, exec.Command("sqlite3", dir+"/foreign", query)), "7")
	run(t, n.sqlite(dir+"/short", "short", create, "INSERT INTO t VALUES(8)"))
	if err := n.client(t).Trim(cluster.Patient(t), "short", 3); !errors.Is(err, btrlog.ErrWrongKind) {
		t.Fatalf("a trim by hand ends with %v", err)
	}
	cluster.Must(t, n.client(t).As(btrlog.Mark{Kind: "sqlite"}).Trim(cluster.Patient(t), "short", 3))
	refused(t, "trimmed too far", n.sqlite(dir+"/new", "short", query))
}

// The log would lack such a write, so a restore would drop it or mix its pages with others.
func TestSQLiteWithoutTheExtensionCannotWrite(t *testing.T) {
	n := startNodes(t, nil)
	for _, mode := range []string{"DELETE", "WAL"} {
		t.Run(mode, func(t *testing.T) {
			file := t.TempDir() + "/db"
			setup := "PRAGMA journal_mode = " + mode
			const write, count = "INSERT INTO kept(body) VALUES(0)", "SELECT count(*) FROM kept"
			run(t, n.sqliteHost(file, mode, setup, "1")) // it does not close
			intrude := ".shell sqlite3 " + file + " '" + write + "' || true"
			live := run(t,
				n.sqlite(file, mode, intrude, write, ".connection 1", ".open "+n.sqliteURI(file, mode+"&mode=ro"),
					count, ".open", ".connection 0", intrude, count))
			equal(t, matches(`(?m)(locked|readonly|^\d$)`, live), "2 locked")
			refused(t, "readonly", n.sqlite(file, mode+"&mode=ro", write))

			run(t, n.sqliteHost(file, mode, setup+"; CREATE TABLE more(x)", "1"))
			if mode == "WAL" {
				run(t, exec.Command("sqlite3", file, "DROP TABLE more"))
				refused(t, "without the extension", n.sqlite(file, mode, count))
			} else {
				refused(t, "readonly", exec.Command("sqlite3", file, write))
			}
			run(t, exec.Command("sqlite3", file, "VACUUM INTO '"+file+"-copy'"))
			equal(t, run(t, exec.Command("sqlite3", file+"-copy", write, count)), "4")

			refused(t, "remove "+file+"-btrlog", n.sqlite(file, mode+"-new", count))
			cluster.Must(t, os.Remove(file+"-btrlog"))
			equal(t, run(t, n.sqlite(file, mode+"-new", count)), "3")
			equal(t, run(t, n.sqlite(file+"2", mode+"-new", write, count)), "4")
			equal(t, run(t, exec.Command("sqlite3", file+"2", write, count)), "5")
			second := ".shell '" + strings.Join(n.sqlite(file, mode+"-new").Args, "' '") + "'"
			equal(t, matches(`(uses the file)`, run(t, exec.Command("sqlite3", file, "BEGIN", count, second))),
				"uses the file")
		})
	}
}

// The local files may be all that is left of the database.
func TestSQLiteKeepsItsFilesIfTheLogIsUnreadable(t *testing.T) {
	n := startNodes(t, nil)
	dir := t.TempDir()
	run(t, n.sqlite(dir+"/closed", "db", "CREATE TABLE t(x)"))
	run(t, n.sqliteHost(dir+"/crashed", "db", "PRAGMA journal_mode = WAL", "1"))
	w, err := n.client(t).As(btrlog.Mark{Kind: "sqlite"}).OpenWriter(cluster.Patient(t), "db", btrlog.WriterOptions{})
	cluster.Must(t, err)
	last := byte(w.Committed() + 2)
	empty := append([]byte("BtrSQL1\x00"), []byte{0: last, 8: last, 16: 1, 31: 0}...)
	_, _, err = w.AppendBatch(cluster.Patient(t), [][]byte{[]byte("no transaction"), empty})
	cluster.Must(t, errors.Join(err, w.Close(cluster.Patient(t))))
	for _, file := range []string{"closed", "crashed"} {
		t.Run(file, func(t *testing.T) {
			// The last 32 bytes of a marker have the claim, which an open renews.
			const sums = `for f in *; do case $f in *-btrlog) head -c -32 $f ;; *) cat $f ;; esac | cksum; done`
			before := run(t, shell(dir, sums))
			host := startSQL(t, "newest")
			host.do("0 .open :memory:", "0 "+allowTakeover)
			host.refuses("of db is not from this version", "0 .open "+n.sqliteURI(dir+"/"+file, "db"))
			equal(t, run(t, shell(dir, sums)), before)
		})
	}
}

func TestSQLiteLeavesNoLockWithAChild(t *testing.T) {
	n := startNodes(t, nil)
	file := t.TempDir() + "/db"
	input, keep, err := os.Pipe()
	cluster.Must(t, err)
	defer func() { cluster.Must(t, errors.Join(input.Close(), keep.Close())) }()
	host := n.sqliteHost(file, "db", "", "fork")
	host.Stdin = input
	host.WaitDelay = wait.Patience
	out, err := host.CombinedOutput()
	equal(t, string(out), "child\nchild\n")
	cluster.Must(t, err)
	equal(t, run(t, n.sqlite(file, "db", "SELECT count(*) FROM kept")), "0")
}

func TestSQLiteKeepsAChildFromItsFiles(t *testing.T) {
	host := startNodes(t, nil).sqliteHost(t.TempDir()+"/db", "db", "PRAGMA journal_mode = WAL", "fork-close")
	equal(t, run(t, host), "2")
}

// SQLite rolls back a transaction that the log has. Nobody may see that state.
func TestSQLiteFailsAfterItsCommitFrame(t *testing.T) {
	n := startNodes(t, nil)
	for fault, cache := range map[string]string{"fail-map": "20000", "fail-read": "10"} {
		t.Run(fault, func(t *testing.T) {
			setup := "PRAGMA page_size = 512; PRAGMA journal_mode = WAL; PRAGMA cache_size = " + cache
			equal(t, run(t, n.sqliteHost(t.TempDir()+"/db", fault, setup, fault)), "1 1 1")
		})
	}
}
