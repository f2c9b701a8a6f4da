package mount_test

import (
	"errors"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/integrations/mount/internal/testbed"
	"github.com/btrlog/btrlog/internal/testkit/recipe"
)

// rotate writes segments into the directory wal, and deletes each one's predecessor, until the
// first has expired. It returns the number of the live one.
func rotate(t *testing.T, m *testbed.Mount) (live int) {
	check(t, os.Mkdir(m.Path("wal"), 0o755))
	await(t, "a file to expire", func() bool {
		live++
		check(t, put(m.Path("wal/"+segment(live)), noise(uint64(live), 200_000)))
		if live > 1 {
			check(t, os.Remove(m.Path("wal/"+segment(live-1))))
		}
		return !m.Status().HistorySince.IsZero()
	})
	return live
}

func TestExpiredWALDoesNotLookLikeItsEnd(t *testing.T) {
	a, b, _ := machines(t)
	m := a.mount("--keep=2MiB")
	live := rotate(t, m)
	access := func(name string) error { return syscall.Access(m.Path(name), 0) }
	verify := func() {
		t.Helper()
		wantError(t, "an expired file", access(".history/wal/"+segment(1)), syscall.EIO)
		wantError(t, "its live name", access("wal/"+segment(1)), syscall.EIO)
		wantError(t, "a live file", access(".history/wal/"+segment(live)), syscall.ENOENT)
		wantError(t, "the end", access(".history/wal/"+segment(live+1)), syscall.ENOENT)
		wantError(t, "the live end", access("wal/"+segment(live+1)), syscall.ENOENT)
		check(t, access(".history/wal/"+segment(live-1)))
	}
	verify()
	m.Stop()

	b.wantRefusal("may lack files")
	m = a.mount()
	verify()
	_, err := os.ReadDir(m.Path(".history/wal"))
	wantError(t, "a listing", err, syscall.EIO)
	m.Stop()

	m = b.mount("--backup-time", now())
	wantError(t, "a file from before the backup", access(".history/wal/"+segment(1)), syscall.ENOENT)
	_, err = os.ReadDir(m.Path(".history/wal"))
	check(t, err)
}

func TestWALThatHasExpiredWithItsDirectory(t *testing.T) {
	_, m := mounted(t, "--keep=1MiB")
	live := "wal/" + segment(rotate(t, m))
	var round uint64
	await(t, "the history to empty", func() bool {
		round++
		check(t, put(m.Path(live), noise(round, 200_000)))
		return m.Status().HistoryFiles == 0
	})
	wantError(t, "an expired file", syscall.Access(m.Path(".history/wal/"+segment(1)), 0), syscall.EIO)
	wantError(t, "its live name", syscall.Access(m.Path("wal/"+segment(1)), 0), syscall.EIO)
}

// A fork has none of its parent's deleted files.
func TestWALThatAForkLacks(t *testing.T) {
	c, m := mounted(t, "--holds=wal")
	check(t, errors.Join(put(m.Path("000004.log"), nil), os.Remove(m.Path("000004.log"))))
	check(t, put(m.Path("000007.log"), nil))
	testbed.Start(t, c.Command("mount", "fork", "log", "fork")).Succeed()
	fork := c.Mount("fork", testbed.Mountpoint(t))
	wantError(t, "a deleted file", syscall.Access(fork.Path(".history/000004.log"), 0), syscall.EIO)
	_, err := os.ReadDir(fork.Path(".history"))
	wantError(t, "a listing", err, syscall.EIO)
}

// The backup brings its first segment along, so PostgreSQL becomes consistent before the gap.
func TestPostgresStopsAtExpiredWAL(t *testing.T) {
	c, m := mounted(t, "--keep=1MiB")
	pg := testbed.InitPostgres(t, m, "--wal-segsize=1")
	m.Stop()
	m = c.Mount("log", m.Dir, pg.ServerFlags("min_wal_size=2MB", "max_wal_size=2MB")...)
	pg.AwaitReady()
	backup := pg.Data + ".backup"
	// The slot keeps a checkpoint from removing the backup's segment before it is fetched.
	pg.Query("select pg_create_physical_replication_slot('backup', true)")
	// A stream may bring a part of the next segment, which would look like the end of the WAL.
	pg.Start("pg_basebackup", "--no-sync", "-X", "fetch", "-c", "fast", "-D", backup).Succeed()
	pg.Query("select pg_drop_replication_slot('backup')")
	pg.Query("select pg_switch_wal()")
	pg.Query("create table t (v text)")
	needed := pg.Query("select pg_walfile_name(pg_current_wal_insert_lsn())")
	await(t, "a segment after the backup to expire", func() bool {
		pg.Query("insert into t select md5(i::text) from generate_series(1, 20000) i")
		pg.Query("checkpoint")
		return syscall.Access(m.Path("pg/"+needed), 0) != nil && syscall.Access(m.Path(".history/pg/"+needed), 0) != nil
	})
	m.Kill()

	check(t, errors.Join(os.RemoveAll(pg.Data), os.Rename(backup, pg.Data)))
	check(t, os.Rename(pg.Data+"/pg_wal", pg.Data+"/own_wal"))
	check(t, errors.Join(os.Symlink(m.Path("pg"), pg.Data+"/pg_wal"), put(pg.Data+"/recovery.signal", nil)))
	setting := recipe.Take(t, guide, "restore_command = ", " = ", "=", "/mnt/wal", m.Dir,
		"'cp ", "'cp own_wal/%f %p || cp ")
	m = c.Mount("log", m.Dir, append(pg.ServerFlags(setting), "--force")...)
	isReady := func() bool { return strings.Contains(m.Output(), "ready to accept connections") }
	await(t, "the outcome", func() bool { return m.Exited() || isReady() })
	if isReady() || !strings.Contains(m.Output(), `could not open file "pg_wal/`) {
		t.Fatal("the server has not stopped at the gap")
	}
}
