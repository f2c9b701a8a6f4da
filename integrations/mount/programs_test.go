package mount_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/integrations/mount/internal/testbed"
	"github.com/btrlog/btrlog/internal/testkit/recipe"
)

// pjdfstestRefused matches the cases that need a kind of file which the mount refuses.
var pjdfstestRefused = regexp.MustCompile(`(?i)fifo|socket|block|char|mknod`)

func TestPjdfstest(t *testing.T) {
	_, m := mounted(t)
	program, err := exec.LookPath("pjdfstest")
	if err != nil {
		t.Fatalf("%v; integrations/mount/ci/test installs it", err)
	}
	config, _ := filepath.Abs("testdata/pjdfstest.toml")
	p := testbed.Start(t, exec.Command(program, "-c", config, "-p", m.Dir, "-s", testbed.TempDir(t)))
	p.Wait()
	counts := map[string]int{}
	outcomes := regexp.MustCompile(`(?m)^(\S+::\S+)\s+(ok|FAILED|skipped)`)
	for _, c := range outcomes.FindAllStringSubmatch(p.Output(), -1) {
		name, outcome := c[1], c[2]
		if outcome == "FAILED" && pjdfstestRefused.MatchString(name) {
			outcome = "refused"
		} else if outcome != "ok" {
			t.Log(name, outcome)
		}
		counts[outcome]++
	}
	if t.Log(counts); counts["FAILED"] > 0 || counts["ok"] < 150 {
		t.Fail()
	}
}

func TestPgTestFsync(t *testing.T) {
	_, m := mounted(t)
	program := testbed.PostgresProgram(t, "pg_test_fsync")
	out := testbed.Start(t, exec.Command(program, "-s", "1", "-f", m.Path("f"))).Succeed()
	// Only fsync_writethrough is missing on Linux.
	if t.Log(out); strings.Count(out, "ops/sec") < 16 || strings.Contains(out, "n/a*") {
		t.Fail()
	}
}

// commits returns the number of transactions that pgbench saw committed.
func commits(t *testing.T, bench *testbed.Process) int64 {
	m := regexp.MustCompile(`actually processed: (\d+)`).FindStringSubmatch(bench.Output())
	if m == nil {
		t.Fatal("pgbench reported no count")
	}
	n, _ := strconv.ParseInt(m[1], 10, 64)
	return n
}

// Each transaction of pgbench adds one row to pgbench_history.
func TestPostgres(t *testing.T) {
	c, m := mounted(t)
	pg := testbed.InitPostgres(t, m)
	m.Stop()
	flags := pg.ServerFlags("min_wal_size=32MB", "max_wal_size=32MB")
	m = c.Mount("log", m.Dir, flags...)
	pg.AwaitReady()
	pg.Start("pgbench", "-iq").Succeed()
	backup := pg.Data + ".backup"
	pg.Start("pg_basebackup", "--no-sync", "-X", "none", "-c", "fast", "-D", backup).Succeed()
	rows := func() int64 { return pg.Number("select count(*) from pgbench_history") }
	advance := func() {
		before := rows()
		await(t, "commits", func() bool { return rows() > before+50 })
	}

	var acknowledged int64
	for range 2 {
		bench := pg.Start("pgbench", "-n", "-c", "4", "-T", "600")
		for range 3 {
			advance()
			m.MustRestart()
			pg.Query("select pg_switch_wal()")
			pg.Query("checkpoint") // recycles segments
		}
		if advance(); bench.Exited() || regexp.MustCompile(`ERROR|PANIC`).MatchString(m.Output()) {
			t.Fatal("the database noticed a restart")
		}
		m.Kill()
		bench.Wait()
		acknowledged += commits(t, bench)
		m = c.Mount("log", m.Dir, flags...) // the same command again
		if pg.AwaitReady(); rows() < acknowledged {
			t.Fatalf("%d rows after %d acknowledged commits", rows(), acknowledged)
		}
	}

	// The host is lost. The backup needs segments that only .history still has.
	want := rows()
	m.Kill()
	m = c.Mount("log", m.Dir, "--force")
	check(t, os.RemoveAll(pg.Data))
	check(t, os.Rename(backup, pg.Data))
	check(t, os.RemoveAll(pg.Data+"/pg_wal"))
	check(t, os.Symlink(m.Path("pg"), pg.Data+"/pg_wal"))
	check(t, put(pg.Data+"/recovery.signal", nil))
	m.Stop()
	m = c.Mount("log", m.Dir,
		pg.ServerFlags(recipe.Take(t, guide, "restore_command = ", " = ", "=", "/mnt/wal", m.Dir))...)
	if pg.AwaitReady(); rows() != want || !strings.Contains(m.Output(), "restored log file") {
		t.Fatalf("%d rows after the restore, want %d", rows(), want)
	}
	m.Stop()
}
