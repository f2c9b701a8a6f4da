package test

import (
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

var sqlPoints = flag.Int("sql-points", 12, "past states that each journal mode restores")

// fromBucket prepares a command of 'btrlog sqlite' that uses no node.
func (n nodes) fromBucket(args ...string) *exec.Cmd {
	cmd := exec.Command(n.Program, append([]string{"sqlite", "--store", n.StoreURL()}, args...)...)
	cmd.Args = append(cmd.Args, "--archive-only")
	cmd.Env = process.Environ()
	return cmd
}

// restored returns the result of a query on a restore, which must be intact. Plain SQLite reads it.
func (n nodes) restored(t *testing.T, log, query string, flags ...string) string {
	t.Helper()
	file := t.TempDir() + "/restored"
	n.btrlog(t, append([]string{"sqlite", "restore", log, file}, flags...)...)
	result, isIntact := strings.CutPrefix(run(t, exec.Command("sqlite3", file, "PRAGMA integrity_check", query)), "ok")
	equal(t, isIntact, true)
	return strings.TrimSpace(result)
}

func (n nodes) awaitArchived(t *testing.T, log string, lsn btrlog.LSN) {
	t.Helper()
	r, err := n.client(t).OpenReader(cluster.Patient(t), log)
	cluster.Must(t, err)
	cluster.Must(t, r.AwaitArchived(cluster.Patient(t), lsn))
}

type sqliteState struct {
	LSN  btrlog.LSN
	Time time.Time
}

type sqliteHistory struct {
	Oldest, Newest sqliteState
	HistoryMS      int64 `json:"history_ms"`
}

func (n nodes) history(t *testing.T, log string) (h sqliteHistory) {
	t.Helper()
	cluster.Must(t, json.Unmarshal([]byte(n.btrlog(t, "sqlite", "history", "--json", log)), &h))
	return h
}

func (d sqlDriver) lsn(connection int) btrlog.LSN {
	d.t.Helper()
	lsn, err := strconv.ParseUint(d.do(fmt.Sprint(connection, " PRAGMA btrlog_lsn")), 10, 64)
	cluster.Must(d.t, err)
	return btrlog.LSN(lsn)
}

func rfc3339(t time.Time) string { return t.UTC().Format(time.RFC3339Nano) }

const sqlSchema = "SELECT group_concat(sql, ';') FROM (SELECT sql FROM sqlite_master ORDER BY name)"

// pastState is what a database had at a point. The ledger gives the rows.
type pastState struct {
	sqliteState
	rows, schema string
}

// changeSchema adds a statement that leaves the ledger's table as it is.
func (s *sqlScript) changeSchema() {
	name := fmt.Sprint("extra", s.random.IntN(4))
	s.add(0, s.oneOf(
		"CREATE TABLE IF NOT EXISTS %s AS SELECT id, body FROM t LIMIT 9",
		"DROP TABLE IF EXISTS %s",
		"CREATE TABLE IF NOT EXISTS %[1]s(id); ALTER TABLE %[1]s ADD COLUMN c"+fmt.Sprint(s.random.Uint64()),
		"CREATE INDEX IF NOT EXISTS by_%s ON t(size, stamp)",
		"DROP INDEX IF EXISTS by_%s; VACUUM"), name)
}

// recordPastStates runs random SQL, and notes the state after every few commands.
func recordPastStates(host sqlDriver, uri, mode string, random *rand.Rand) (states []pastState) {
	host.do("0 .open "+uri, "0 CREATE TABLE t(id INTEGER PRIMARY KEY, stamp, size, body)")
	script := sqlScript{random: random, mode: mode, committed: table{}}
	script.write(uri, 0)
	for range *sqlPoints {
		for range 3 {
			script.action(random.IntN(2))
		}
		script.changeSchema()
		for _, step := range script.steps {
			host.do(step.command)
		}
		script.steps = nil
		states = append(states, pastState{
			sqliteState: sqliteState{LSN: host.lsn(0), Time: time.Now()},
			rows:        script.committed.String(),
			schema:      host.do("0 " + sqlSchema),
		})
	}
	return states
}

func TestSQLiteRestoresEachPastState(t *testing.T) {
	n := startNodes(t, nil)
	t.Log("seed", *seed)
	past := map[string][]pastState{}
	for i, mode := range []string{"WAL", "DELETE"} {
		host := startSQL(t, "newest")
		uri := n.sqliteURI(t.TempDir()+"/db", mode) + "&history=1h"
		past[mode] = recordPastStates(host, uri, mode, rand.New(rand.NewPCG(*seed, uint64(i))))
	}
	plain := startSQL(t, "oldest")
	check := func(restore func(args ...string) *exec.Cmd, byTime func(i int) bool) {
		for log, states := range past {
			for i, want := range states {
				at := fmt.Sprint(want.LSN)
				if byTime(i) {
					at = rfc3339(want.Time)
				}
				file := filepath.Join(t.TempDir(), "restored")
				run(t, restore("restore", log, file, "--at", at))
				equal(t, plain.do("0 .open "+file, "0 PRAGMA integrity_check"), "ok")
				equal(t, plain.do("0 "+sqlDump), want.rows)
				equal(t, plain.do("0 "+sqlSchema), want.schema)
				plain.do("0 CREATE TABLE writable(x)", "0 .open")
				cluster.Must(t, os.Remove(file))
			}
		}
	}
	throughNodes := func(args ...string) *exec.Cmd { return n.command(append([]string{"sqlite"}, args...)...) }
	check(throughNodes, func(i int) bool { return i%2 == 0 })

	for log, states := range past {
		equal(t, n.info(t, log).Epoch, 1)
		n.btrlog(t, "log", "fence", log) // this ends the segment
		n.awaitArchived(t, log, states[len(states)-1].LSN)
	}
	n.Kill()
	check(n.fromBucket, func(i int) bool { return i%2 == 1 })
	refused(t, "--archive-only",
		exec.Command(n.Program, "sqlite", "history", "--timeout=1s", "--store", n.StoreURL(), "WAL"))
	refused(t, "URL in --store", n.command("sqlite", "history", "--timeout=1s", "--archive-only", "WAL"))
	t.Logf("%d states, each restored through the nodes and from the bucket", 2**sqlPoints)
}

// ballast makes the log write every page again after a few commits.
const ballast = "REPLACE INTO ballast(rowid, b) VALUES(1, randomblob(400000))"

// createHurried creates a log that is archived at once, so that trims need not wait.
func (n nodes) createHurried(t *testing.T, log string) {
	n.btrlog(t, "log", "create", "--kind", "sqlite", "--flush-age", "1s", "--segment", "1MiB", log)
}

func TestSQLiteKeepsItsHistoryAndNoMore(t *testing.T) {
	n := startNodes(t, nil)
	n.createHurried(t, "db")
	dir := t.TempDir()
	host := startSQL(t, "newest")
	host.do("0 .open "+n.sqliteURI(dir+"/first", "db")+"&history=1d12h", "0 CREATE TABLE ballast(b)",
		"0 CREATE TABLE t AS SELECT 1 x")
	early := time.Now()

	// Another host knows nothing of the setting, and writes every page again several times.
	host.do("0 .open "+n.sqliteURI(dir+"/second", "db"), "0 UPDATE t SET x = 2")
	for range 50 {
		host.do("0 " + ballast)
	}
	host.do("0 .open " + n.sqliteURI(dir+"/second", "db"))
	equal(t, n.history(t, "db").HistoryMS, 36*time.Hour.Milliseconds())
	equal(t, n.restored(t, "db", "SELECT x FROM t", "--at", rfc3339(early)), "1")

	const kept = 3 * time.Second
	host.do("0 .open " + n.sqliteURI(dir+"/second", "db") + "&history=" + kept.String())
	shortened := n.history(t, "db").Newest
	for trims, oldest := 0, btrlog.LSN(1); trims < 2 || oldest <= shortened.LSN; {
		host.do("0 " + ballast)
		h := n.history(t, "db")
		if h.Oldest.LSN == oldest {
			continue
		}
		trims++
		oldest = h.Oldest.LSN
		if age := time.Since(h.Oldest.Time); age < kept {
			t.Fatalf("the oldest state is %v old; want at least %v", age, kept)
		}
		if time.Since(shortened.Time) > wait.Patience {
			t.Fatalf("the log still begins at %+v", h.Oldest)
		}
	}
	host.do("0 .open")
	refused(t, "its oldest is LSN", n.command("sqlite", "restore", "db", dir+"/gone", "--at", rfc3339(early)))
	oldest := n.history(t, "db").Oldest
	equal(t, n.restored(t, "db", "SELECT x FROM t", "--at", rfc3339(oldest.Time)), "2")
	refused(t, "its oldest is LSN", n.command("sqlite", "restore", "db", dir+"/gone", "--at", fmt.Sprint(oldest.LSN-1)))

	host.do("0 .open " + n.sqliteURI(dir+"/second", "db") + "&history=0")
	equal(t, n.history(t, "db").HistoryMS, 0)
}

// The logs have a table t, to which three commits have added 1, 2 and 4. Release 0.3.0 wrote the
// first log. The second has a history of a week.
func TestSQLiteReadsEachVersionOfItsRecords(t *testing.T) {
	n := startNodes(t, nil)
	const query = "SELECT sum(x) FROM t"
	for _, log := range []string{"version1", "version2"} {
		records, err := os.Open(rig.Source("test/testdata/sqlite-" + log + ".records"))
		cluster.Must(t, err)
		n.btrlog(t, "log", "create", log)
		fill := n.command("log", "append", "--length-prefixed", log)
		fill.Stdin = records
		run(t, fill)
		cluster.Must(t, records.Close())
		equal(t, run(t, n.sqlite(t.TempDir()+"/db", log, query)), "7")
		last := n.history(t, log).Newest.LSN
		equal(t, n.restored(t, log, query, "--at", fmt.Sprint(last-1)), "3")
		listed := n.btrlog(t, "sqlite", "history", "--commits", "--json", "--since", fmt.Sprint(last-2), log)
		equal(t, strings.Count(listed, `"lsn"`), 3)
	}
	equal(t, n.history(t, "version2").HistoryMS, 7*24*time.Hour.Milliseconds())
	equal(t, n.history(t, "version2").Oldest.Time.Year(), 2026)

	// Until the log has a mark, earlier releases may use it, and so it must keep version 1.
	dir := t.TempDir()
	n.btrlog(t, "log", "mark", "--remove", "version1") // each open for writing marks it
	run(t, n.sqlite(dir+"/db", "version1", "INSERT INTO t VALUES(8)"))
	untimed := n.history(t, "version1").Newest
	equal(t, untimed.Time.IsZero(), true)
	n.btrlog(t, "log", "mark", "--remove", "version1")
	before := time.Now()
	epoch := n.info(t, "version1").Epoch
	for _, parameter := range []string{"history=1h", "takeover_after=5s", "standby=true"} {
		refused(t, "btrlog log mark --kind sqlite", n.sqlite(dir+"/db", "version1&"+parameter, query))
	}
	equal(t, n.info(t, "version1").Epoch, epoch)

	n.btrlog(t, "log", "mark", "--kind", "sqlite", "--yes", "version1")
	run(t, n.sqlite(dir+"/db", "version1&history=1h", "INSERT INTO t VALUES(16)"))
	equal(t, n.restored(t, "version1", query, "--at", rfc3339(time.Now())), "31")
	equal(t, n.restored(t, "version1", query, "--at", fmt.Sprint(untimed.LSN)), "15")
	refused(t, "have no time", n.command("sqlite", "restore", "version1", dir+"/past", "--at", rfc3339(before)))
}

func TestSQLiteRestoreRefusesMistakes(t *testing.T) {
	n := startNodes(t, nil)
	dir := t.TempDir()
	run(t, n.sqlite(dir+"/db", "db", "CREATE TABLE t(x)"))
	connect(t, n, "c").do("create text", "writer text", "append 50 60000", "close")
	n.btrlog(t, "log", "create", "empty")
	n.btrlog(t, "log", "create", "--kind", "mount", "files")
	cluster.Must(t, os.WriteFile(dir+"/stale-wal", []byte("of another database"), 0o600))
	before := checksums(t, dir, "*")
	for reason, args := range map[string][]string{
		"db exists":         {"db", dir + "/db"},
		"stale-wal exists":  {"db", dir + "/stale"},
		"no such file":      {"db", dir + "/missing/new"},
		"btrlog log list":   {"typo", dir + "/new"},
		"holds no database": {"empty", dir + "/new"},
		"not a record of":   {"text", dir + "/new"},
		"of kind mount":     {"files", dir + "/new"},
		"is beyond it":      {"db", dir + "/new", "--at", "99"},
		"more than 0":       {"db", dir + "/new", "--at", "0"},
		"in the future":     {"db", dir + "/new", "--at", "2999-01-01"},
		"its oldest is":     {"db", dir + "/new", "--at", "2001-01-01"},
		"for example":       {"db", dir + "/new", "--at", "yesterday"},
	} {
		refused(t, reason, n.command(append([]string{"sqlite", "restore"}, args...)...))
	}
	equal(t, checksums(t, dir, "*"), before)
}
