package postgres

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/lab/rig/pgserver"
)

// An operator restores a copy to save the commits that a stale standby lacks. The log accepts that
// standby before the copy has recovered.
func TestRestoreIsNotShortenedByALaterFork(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.backup()
	standby := v.db.Standby()
	v.insert(1)
	standby.CatchUp(v.db)
	standby.Promote()
	v.insert(2)
	db, _ := v.unpack()
	v.follow(standby)
	v.insert(3)
	v.recovers(db, "1 2")
}

// A shell that cannot fork exits with 2, and PostgreSQL takes that for the end of the WAL.
func TestRestoreNoticesThatRecoveryEndedEarly(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.backup()
	v.write(2)
	last := v.snapshot().Identity().SegmentName(1, v.insert(1)-1)
	installed, err := pgserver.BinDir()
	v.check(err)
	dir, err := pgtest.MkdirTemp(os.TempDir()) // /dev/shm may forbid programs.
	v.check(err)
	v.check(os.WriteFile(dir+"/pg_ctl", fmt.Appendf(nil, `#!/bin/sh
test $1 = start && sed -i "s/^restore_command = '/&test %%f = %s \&\& exit 2; /" "$4/%s"
exec %s/pg_ctl "$@"
`, last, autoConf, installed), 0o755))
	db, output, err := v.launch("--pg-bin", dir)
	v.says(err, "exit status 6")
	v.says(output, "recovery ended early")
	if pathExists(db.Dir + "/postmaster.pid") {
		t.Error("the server still runs, although it lacks a commit")
	}
}

// A target, a segment switch and half a record must not look like an early end.
func TestRestoreAcceptsEachRegularEnd(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	launch := func(rows string, flags ...string) {
		t.Helper()
		db, _, err := v.launch(flags...)
		v.check(err)
		v.hasRows(db, rows)
	}
	v.backup()
	launch("")
	first := v.insert(1)
	v.insert(2)
	launch("1", "--to", first.String())

	v.unfollow()
	v.db.SQL("SET synchronous_commit = local", "SELECT pg_logical_emit_message(true, '', repeat('x', 99999))")
	w, err := asPostgres(v.client).OpenWriter(v.ctx, vaultLog, btrlog.WriterOptions{})
	v.check(err)
	a, err := newAppender(v.ctx, v.client, w)
	v.check(err)
	id, end := a.Identity(), a.end.last().End
	from := int64(end) % id.SegmentBytes
	half := v.read(v.db.Dir, "pg_wal", id.SegmentName(1, end))[from : (from/id.PageBytes+4)*id.PageBytes]
	v.check(a.appendChunk(v.ctx, append(make([]byte, chunkHeaderBytes), half...), a.end.Sent))
	v.check(w.Close(v.ctx))
	launch("1 2")
}

func TestRetentionIgnoresAClockThatIsAhead(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.backup()
	v.backup()
	v.prune(Retention{KeepFor: time.Hour}, 2*time.Hour)
	v.hasBackups(2)
	v.insert(1)
	v.prune(Retention{KeepFor: time.Microsecond}, 0)
	v.hasBackups(1)
}

// The server's user can plant a link, and whoever writes a backup chooses its tablespaces. Neither
// may make root hand over a directory such as /etc/cron.d.
func TestRestoreGivesAwayNoForeignDirectory(t *testing.T) {
	claim := func(owner int, dir, tablespace string, moves map[string]string) error {
		j := restoreJob{RestoreConfig: RestoreConfig{
			Dir: dir, Tablespaces: moves, Owner: &syscall.Credential{Uid: uint32(owner)},
		}}
		if tablespace != "" {
			j.contents.Streams = []backupStream{{Name: "1.tar", Location: tablespace}}
		}
		places, err := j.planPlaces()
		if err == nil {
			err = j.claimAll(places)
		}
		pgtest.Check(t, j.undo())
		for _, root := range j.roots {
			_ = root.Close()
		}
		return err
	}
	me, other := os.Getuid(), os.Getuid()+1
	mine, link := t.TempDir(), t.TempDir()+"/link"
	pgtest.Check(t, os.Symlink(mine, link))
	for _, c := range [][2]string{{link}, {link + "/new"}, {t.TempDir(), mine + "/space"}} {
		if err := claim(other, c[0], c[1], nil); err == nil || len(namesIn(mine)) > 0 {
			t.Errorf("claiming %q gave %v, and created %v", c, err, namesIn(mine))
		}
	}
	pgtest.Check(t, claim(me, link+"/a/b", mine+"/c", nil))
	pgtest.Check(t, claim(other, mine+"/d", mine+"/e", map[string]string{mine + "/e": mine + "/e"}))
}

func TestLostCatalogIsBridgedOnlyWithinAnExtent(t *testing.T) {
	t.Parallel()
	ctx, client := pgtest.Context(t), pgtest.NewCluster(t).Client()
	for log, added := range map[string][]extent{
		"same": nil, "gap": {{Span{1, 500, 500}, 10}}, "timeline": {{Span{2, 110, 110}, 10}},
	} {
		_, err := client.Create(ctx, log, btrlog.LogOptions{Positions: true})
		pgtest.Check(t, err)
		w, err := client.OpenWriter(ctx, log, btrlog.WriterOptions{})
		pgtest.Check(t, err)
		a, err := newAppender(ctx, client, w)
		pgtest.Check(t, err)
		for _, extents := range [][]extent{{{Span{1, 100, 100}, 0}}, added} {
			c := catalog{Identity: Identity{1, 17, 1 << 20, 8 << 10}, Extents: slices.Concat(a.end.Extents, extents)}
			pgtest.Check(t, a.appendCatalog(ctx, c))
			for range 2 {
				pgtest.Check(t, a.appendChunk(ctx, make([]byte, chunkHeaderBytes+5), 1))
			}
		}
		pgtest.Check(t, w.Close(ctx))
		a.info.Lost = []btrlog.LostRange{{From: 3, To: 5}} // the second catalog and its neighbors
		end, err := readEnd(ctx, a.reader, a.info, a.tail)
		bridged := err == nil && end.cut == nil && end.catalogAt == 1 && end.last().Span == Span{1, 100, 120}
		cut := errors.Is(end.cut, btrlog.ErrDataLoss) && end.last().End == 105
		if added == nil && !bridged || added != nil && !cut {
			t.Errorf("%s: got %+v, %v", log, end, err)
		}
	}
}

// The nodes may be lost after one of them has archived a segment, but before another has archived
// the previous one.
func TestArchiveSnapshotEndsBeforeARecentHole(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.archived(v.insert(1))
	// The hole must not reach the log's start, however the nodes have cut the segments.
	for n := 2; n == 2 || len(v.keys("/arch/")) < 7; n++ {
		v.archived(v.insert(n))
	}
	v.unfollow()
	for i := range v.Nodes {
		v.StopNode(i)
	}
	keys := v.keys("/arch/")
	for _, key := range keys[len(keys)-4 : len(keys)-1] {
		v.check(v.Store.Delete(v.ctx, key))
	}
	client, err := btrlog.Connect(v.ctx, btrlog.Config{Store: v.Store, Root: vaultRoot, ListingLag: -1})
	v.check(err)
	defer client.Close()
	s, err := OpenArchiveSnapshot(v.ctx, client, vaultLog)
	v.check(err)
	v.check(s.ReadWAL(v.ctx, s.end.last().Span, io.Discard))
}
