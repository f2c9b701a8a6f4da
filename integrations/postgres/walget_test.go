package postgres

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/lab/rig/pgserver"
)

// walGet runs wal-get in a directory, and returns the file.
func (v *vault) walGet(dir, name string, flags ...string) string {
	v.t.Helper()
	v.exits(0, dir, append([]string{"pg", "wal-get", name, "out"}, flags...)...)
	return v.read(dir, "out")
}

func prefetched(dir, pattern string) []string {
	files, _ := filepath.Glob(filepath.Join(dir, prefetchDir, "*", pattern))
	return files
}

func TestWALGetEqualsPgReceivewal(t *testing.T) {
	t.Parallel()
	for _, size := range []int{1, 16, 64} {
		t.Run(fmt.Sprint(size, "MiB"), func(t *testing.T) {
			v := newVault(t, pgtest.Options{SegmentMiB: size})
			theirs, ours := pgtest.TempDir(t), pgtest.TempDir(t)
			for timeline := 1; timeline <= 3; timeline++ {
				v.runTimeline(theirs, timeline, size)
				if timeline < 3 { // This promotes the server in the middle of a segment.
					v.check(v.db.WriteFile("standby.signal", ""))
					v.db.Start().Promote()
				}
			}
			names, hits := namesIn(theirs), 0
			for _, name := range names {
				asked := strings.TrimSuffix(name, ".partial")
				hits += len(prefetched(ours, asked+"*"))
				if v.walGet(ours, asked) != v.read(theirs, name) {
					t.Errorf("%s differs", name)
				}
			}
			if all := fmt.Sprint(names); hits == 0 || strings.Count(all, "partial") != 3 ||
				strings.Count(all, "history") != 2 {
				t.Errorf("compared %v, of which %d were prefetched", names, hits)
			}
			pgtest.Eventually(t, "the prefetcher to clean up", func() bool { return len(namesIn(ours)) == 1 })
		})
	}
}

// runTimeline writes WAL beside pg_receivewal, and then stops the server.
func (v *vault) runTimeline(dir string, timeline, segmentMiB int) {
	p, err := pgserver.Spawn(
		pgserver.Command(v.ctx, "pg_receivewal", "-d", v.db.DSN(), "-D", dir, "--synchronous", "-n"))
	v.check(err)
	v.write(1)
	v.db.Await("SELECT count(*) FROM pg_stat_replication WHERE flush_lsn = pg_current_wal_flush_lsn()", "2")
	if v.write(1); timeline == 2 {
		v.db.SQL("SELECT pg_switch_wal()")
		v.write(segmentMiB)
	}
	v.db.Stop()
	_ = p.Wait() // It complains about the shutdown.
}

func TestWALGetCompletesAPlainBaseBackup(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	backup := v.plainBackup()
	v.insert(1)
	v.write(4)
	v.insert(2)
	v.check(v.db.Close())
	v.unfollow()
	v.StopNode(0)
	v.recovers(backup, "1 2")
	pgtest.Eventually(t, "the prefetcher to clean up", func() bool {
		return !pathExists(filepath.Join(backup.Dir, "pg_wal", prefetchDir))
	})
}

func TestWALGetExitsWithOneOnlyAtTheEnd(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.db.SQL("SELECT pg_switch_wal()")
	end, id, dir := v.insert(1), v.snapshot().Identity(), pgtest.TempDir(t)
	tail := id.SegmentName(1, end)
	get := func(code int, name, message string, flags ...string) {
		t.Helper()
		v.says(v.exits(code, dir, append([]string{"pg", "wal-get", name, "out"}, flags...)...), message)
		if info, err := os.Stat(dir + "/out"); (err == nil) != (code == 0) || err == nil && info.Size() != 1<<20 {
			t.Fatalf("%s left %v, %v", name, info, err)
		}
		v.check(os.RemoveAll(dir + "/out"))
	}
	get(0, tail, "")
	for _, name := range []string{id.SegmentName(1, end+1<<20), id.SegmentName(2, end),
		"00000001.history", "00000002.history", tail + ".00000028.backup", tail + ".partial"} {
		get(1, name, "no such WAL file")
	}
	get(255, id.SegmentName(1, 1<<20), "WAL is missing")
	get(255, "0000000100000000FFFFFFFF", "cannot be a segment")
	get(255, tail, "not found", "--log=other")
	_, err := v.client.Create(v.ctx, "other", btrlog.LogOptions{Positions: true})
	v.check(err)
	get(255, "00000002.history", "is empty", "--log=other")

	v.check(os.WriteFile(dir+"/standby.signal", nil, 0o644))
	get(1, tail, "--tail")
	get(0, tail, "", "--tail")
	v.check(errors.Join(os.Mkdir(dir+"/global", 0o755), os.WriteFile(dir+"/"+controlFile, []byte("stranger"), 0o644)))
	get(255, "00000002.history", "the data directory belongs to system")
	v.check(os.RemoveAll(dir + "/global"))

	v.unfollow()
	v.StopNode(0)
	v.StopNode(1)
	get(255, id.SegmentName(1, end+1<<20), "unavailable", "--timeout=500ms")
}

func TestWALGetStopsRecoveryWhileTheStoreIsAway(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	backup := v.plainBackup()
	v.write(2)
	last := v.snapshot().Identity().SegmentName(1, v.insert(1))
	// The store fails when the server is already consistent, and could be promoted.
	away := filepath.Join(backup.Home, "away")
	v.Store.Fail(func(_, _ string) bool { return pathExists(away) })
	v.check(backup.Configure(strings.Replace(v.restoreCommand("--prefetch=0 $short"), "'",
		fmt.Sprintf("'test %%f = %s && touch %s && short=--timeout=500ms; ", last, away), 1)))
	v.aborts(backup)
	v.says(backup.Log(), "consistent recovery state reached")
	v.Store.Fail(nil)
	v.check(backup.Configure(v.restoreCommand("")))
	v.recovers(backup, "1")
}

func TestWALGetDuringRollover(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	var wg sync.WaitGroup
	defer wg.Wait()
	path := filepath.Join(t.TempDir(), "out")
	for i := range 8 {
		end := v.insert(i)
		wg.Go(func() { _, _ = v.db.Query(v.ctx, "INSERT INTO t VALUES (0)", "SELECT pg_switch_wal()") })
		s := v.snapshot()
		name := s.Identity().SegmentName(1, end-1)
		v.check(s.GetWAL(v.ctx, name, path, WALOptions{}))
		wg.Wait()
		got, want := v.read(path), v.read(v.db.Dir, "pg_wal", name)
		valid := max(int(end%(1<<20)), len(trimZeros([]byte(got))))
		if len(got) != 1<<20 || got[:valid] != want[:valid] {
			t.Fatalf("%s is not a padded prefix of the server's file", name)
		}
	}
}

func TestWALGetLeavesNoFileWhenKilled(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	end := v.insert(1)
	name := v.archived(end+1<<20).Identity().SegmentName(1, end)
	for signal, want := range map[syscall.Signal]string{
		syscall.SIGKILL: "killed", syscall.SIGTERM: "status 255", syscall.SIGQUIT: "status 255",
	} {
		dir := pgtest.TempDir(t)
		await, release := v.stall(func(_, _ string) bool { return len(namesIn(dir)) > 0 })
		p, err := pgserver.Spawn(v.Command("pg", "wal-get", "--archive-only", name, dir+"/out"))
		v.check(err)
		await()
		v.check(p.Signal(signal))
		v.says(p.Wait(), want)
		if release(); pathExists(dir + "/out") {
			t.Fatalf("%v left the file", signal)
		}
		if v.walGet(dir, name, "--prefetch=0") != v.read(v.db.Dir, "pg_wal", name) || len(namesIn(dir)) != 1 {
			t.Fatalf("the next call after %v wrote a wrong file, or left %v", signal, namesIn(dir))
		}
	}
}

func TestPrefetchIsBoundedAndNeedsNoConnection(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	start, id, dir := v.insert(1), v.snapshot().Identity(), pgtest.TempDir(t)
	v.write(12)
	name := func(i int) string { return id.SegmentName(1, start+LSN(i)<<20) }
	get := func(i int) {
		t.Helper()
		if v.walGet(dir, name(i), "--prefetch=2MiB") != v.read(v.db.Dir, "pg_wal", name(i)) {
			t.Fatalf("%s differs", name(i))
		}
	}
	get(0)
	pgtest.Eventually(t, "two segments", func() bool { return len(prefetched(dir, name(2))) == 1 })
	v.exits(255, dir, "pg", "wal-get", "--log=other", name(1), "out")
	v.exits(1, dir, "pg", "wal-get", id.SegmentName(2, start+1<<20), "out")
	v.exits(1, dir, "pg", "wal-get", "--until="+start.String(), name(1), "out")
	files := prefetched(dir, strings.Repeat("?", 24))
	if len(files) != 2 {
		t.Fatalf("the prefetcher holds %v", files)
	}
	v.Store.Fail(pgtest.Everything)
	get(1)
	v.Store.Fail(nil)

	// A power cut leaves an unlocked run with unsynced files.
	stale := filepath.Dir(files[0]) + "X"
	v.check(errors.Join(os.Mkdir(stale, 0o700), os.WriteFile(filepath.Join(stale, name(8)), nil, 0o600),
		os.WriteFile(filepath.Join(stale, runLock), nil, 0o600), pgserver.Chown(stale)))
	get(8)

	var processes []*pgserver.Process
	for i := range 8 {
		p, err := pgserver.Spawn(v.Command("pg", "wal-get", name(i/2+7), fmt.Sprint(dir, "/", i)))
		v.check(err)
		processes = append(processes, p)
	}
	for i, p := range processes {
		if v.check(p.Wait()); v.read(dir, fmt.Sprint(i)) != v.read(v.db.Dir, "pg_wal", name(i/2+7)) {
			t.Errorf("concurrent call %d wrote a wrong file", i)
		}
	}
}

// fork promotes a standby that has the rows so far. The old primary then commits row 99.
func (v *vault) fork(standby *pgtest.DB) (old *pgtest.DB, abandoned LSN) {
	standby.CatchUp(v.db)
	standby.Promote()
	v.write(3)
	old, abandoned = v.db, v.insert(99)
	old.Stop()
	v.follow(standby)
	return old, abandoned
}

func TestWALGetEndsAnAncestorAtTheFork(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	replica, standby := v.plainBackup(), v.db.Standby()
	before := v.insert(1)
	_, abandoned := v.fork(standby)
	v.insert(2)
	id, dir := v.snapshot().Identity(), pgtest.TempDir(t)
	v.says(v.exits(1, dir, "pg", "wal-get", id.SegmentName(1, abandoned), "out"), "--past-fork")
	v.walGet(dir, id.SegmentName(1, abandoned), "--past-fork")
	v.says(v.exits(1, dir, "pg", "wal-get", id.SegmentName(2, before-1<<20), "out"), "timeline 2 starts at")

	// The new timeline has only a tail, so the replica falls back to the old timeline's segment.
	v.check(errors.Join(os.Remove(replica.Dir+"/recovery.signal"), replica.Follow(standby.Port)))
	replica.Start().Await(vaultRows, "1 2")

	v.write(4)
	if name := id.SegmentName(2, abandoned); v.walGet(dir, name) != v.read(standby.Dir, "pg_wal", name) {
		t.Fatalf("%s differs after a miss on the parent timeline", name)
	}
}

func TestWALGetServesPgRewind(t *testing.T) {
	v := newVault(t, pgtest.Options{Settings: []string{"wal_log_hints = on"}})
	standby := v.db.Standby()
	v.insert(1)
	old, _ := v.fork(standby)
	v.insert(2)
	standby.SQL("CHECKPOINT")
	segments, _ := filepath.Glob(old.Dir + "/pg_wal/0*")
	for _, segment := range segments {
		v.check(os.Remove(segment))
	}
	v.check(old.Configure(v.restoreCommand("--past-fork")))
	v.tool("pg_rewind", "-D", old.Dir, "--source-server", standby.DSN(), "--restore-target-wal", "--no-sync")
	v.check(errors.Join(old.Configure(v.restoreCommand("")), old.Follow(standby.Port)))
	v.insert(3)
	old.Start().Await(vaultRows, "1 2 3")
}

func TestWALGetBridgesSkippedTimelineNumbers(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	backup, standby := v.plainBackup(), v.db.Clone()
	const unseen = "1\t0/1\ta promotion that the log never saw\n"
	v.check(errors.Join(standby.Follow(v.db.Port), standby.Configure("recovery_target_timeline = current"),
		standby.WriteFile("pg_wal/00000002.history", unseen)))
	v.insert(1)
	v.fork(standby.Start())
	v.insert(2)
	v.says(v.snapshot().Timelines(), "[1 3]")
	v.recovers(backup, "1 2")
	v.says(backup.Log(), "selected new timeline ID: 4")
	v.says(v.walGet(standby.Dir+"/pg_wal", "00000002.history"), unseen)
}

func TestWALGetAndCoverageReportLostRecords(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	start := v.insert(1)
	v.write(5)
	end := v.insert(2)
	whole := v.archived(end)
	v.unfollow()
	for i := range v.Nodes {
		v.StopNode(i)
	}
	v.check(v.Store.Delete(v.ctx, v.keys("/arch/")[2]))
	s, err := OpenArchiveSnapshot(v.ctx, v.client, vaultLog)
	v.check(err)
	// This is past the hole, like a snapshot from the nodes. Later records may have been archived
	// out of order, which would be a second hole.
	s.tail = whole.tail
	_, err = s.load(v.ctx)
	v.check(err)
	for _, err := range s.reader.Scan(v.ctx, 1, s.tail) {
		if lost := (*btrlog.Error)(nil); errors.As(err, &lost) {
			s.info.Lost = []btrlog.LostRange{{From: lost.From, To: lost.To}} // as 'btrlog log recover' does
		}
	}
	stored, missing, err := s.Coverage(v.ctx, 1)
	if v.check(err); len(stored) != 2 || !slices.Equal(missing, []Span{{1, stored[0].End, stored[1].Start}}) {
		t.Fatalf("stored %v, missing %v", stored, missing)
	}
	for at := s.Identity().SegmentStart(start); at < end; at += 1 << 20 {
		var want error
		if at < missing[0].End && at+1<<20 > missing[0].Start {
			want = ErrGap
		}
		v.fails(s.GetWAL(v.ctx, s.Identity().SegmentName(1, at), t.TempDir()+"/out", WALOptions{}), want)
	}
}
