package postgres

import (
	"errors"
	"io"
	"path/filepath"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
)

// The old primary archives nothing, so only the promoted standby can supply the missing WAL.
func TestPromotionWhileReceiverIsDownLeavesNoHole(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	b.record(b.db)
	b.write(b.db, 3<<20)
	standby := b.standby()
	b.db.Kill()
	standby.Promote()
	b.write(standby, 2<<20)
	b.record(standby)
	b.equal("timelines", b.snapshot().Timelines(), []Timeline{1, 2})
}

// With archive_mode, a promotion renames the last segment of the old timeline. After two promotions
// within one segment, the server can no longer stream the end of the first timeline as such.
func TestTwoPromotionsWithinOneSegment(t *testing.T) {
	t.Parallel()
	for name, behind := range map[string]int{"same segment": 100, "previous segment": 200 << 10} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newTestbed(t)
			b.db.SQL("SELECT pg_switch_wal()")
			b.write(b.db, 950<<10)
			b.record(b.db)
			b.write(b.db, behind)
			standby := b.standby("archive_mode = on", "archive_command = 'true'")
			b.db.Kill()
			standby.Promote()
			standby.SQL("CHECKPOINT")
			standby.Kill() // A shutdown would switch to a new segment.
			b.check(standby.Follow(b.db.Port))
			standby.Start().Promote()
			b.record(standby)
			b.equal("timelines", b.snapshot().Timelines(), []Timeline{1, 2, 3})
		})
	}
}

func TestResumeExactlyAtSwitchToSkippedTimeline(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	standby := b.standby("recovery_target_timeline = current")
	r := b.receive(b.db.Port)
	b.verify(b.db)
	b.db.Stop()
	r.stop()
	_, end := b.snapshot().End()
	b.check(standby.WriteFile("pg_wal/00000002.history", "1\t0/100000\tanother promotion\n"))
	standby.Promote()
	b.record(standby)
	lineage, err := b.snapshot().Lineage(3)
	b.check(err)
	b.equal("the lineage", lineage, Lineage{{1, 0, end}, {3, end, endless}})
}

func TestFirstStreamOnLaterTimeline(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	b.db.SQL("SELECT pg_switch_wal()")
	b.write(b.db, 800<<10)
	standby := b.standby()
	standby.Promote()
	standby.SQL("CHECKPOINT")
	// The first stream ends within the part of the segment that was copied from timeline 1.
	link := pgtest.NewLink(t, standby.Port)
	link.CutAfter(300 << 10)
	b.receive(link.Port).awaitFlushed(b.snapshot().end.last().Start + 1).stop()
	b.record(standby)
	b.equal("timelines", b.snapshot().Timelines(), []Timeline{2})
}

func TestHalfRecordAtForkIsAbandoned(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	link := pgtest.NewLink(t, b.db.Port)
	r := b.receive(link.Port)
	b.verify(b.db)
	standby := b.standby()
	b.detach(standby)
	fork := b.flushed(b.db)
	link.CutAfter(1500 << 10)
	b.write(b.db, 3<<20)
	r.awaitFlushed(fork + 1<<20).stop()
	b.db.Kill()
	old := b.snapshot().end.last().Span
	standby.Promote()

	// The log is ahead of the new primary. Confirming its end would release commits too early.
	r = b.receive(standby.Port)
	b.verify(standby)
	b.equal("confirmed beyond the server's WAL", r.Stats().Flushed > b.flushed(standby), false)
	b.compare(old, filepath.Join(b.db.Dir, "pg_wal"))
}

func TestStaleStandbyIsRefusedUntilAccepted(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	standby := b.standby()
	b.detach(standby)
	b.record(b.db)
	old := b.snapshot().end.last().Span
	standby.Promote()
	commit := b.beginCommit(standby, "on")
	b.refuses(ReceiverConfig{DSN: standby.DSN(), AcceptTimeline: 3, AcceptGaps: true},
		ErrDiverged, "contains commits (2)", "--accept-timeline 2") // One of them has bound the server.
	b.equal("waiting commits", b.waitingCommits(standby), "1")
	b.equal("slots on a refused server", standby.SQL("TABLE pg_replication_slots"), "")

	r := b.run(b.client, ReceiverConfig{DSN: standby.DSN(), AcceptTimeline: 2})
	b.check(commit())
	r.stop()
	b.record(standby) // The decision is in the log now.
	b.compare(old, filepath.Join(b.db.Dir, "pg_wal"))
	b.refuses(ReceiverConfig{AcceptAnyTimeline: true}, ErrDiverged, "former primary")
}

func TestPointInTimeRestoreInPlaceNeedsConsent(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	r := b.receive(b.db.Port)
	b.db.SQL("SELECT pg_create_restore_point('before')")
	b.verify(b.db)
	b.db.Stop()
	streams := r.Stats().Streams
	restored := b.newServer("restore_command = 'cp "+b.db.Dir+"/pg_wal/%f %p'",
		"recovery_target_name = before", "recovery_target_action = promote")
	b.check(restored.WriteFile("recovery.signal", ""))
	restored.Port = b.db.Port
	restored.Start()
	r.awaitFailure(streams, ErrDiverged, "--accept-timeline 2")
	b.run(b.client, ReceiverConfig{AcceptAnyTimeline: true})
	b.verify(restored)
}

func TestSecondPromotionToSameTimelineIsRefused(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	early := b.standby()
	b.detach(early)
	b.record(b.db)
	first, twin := b.standby(), b.standby()
	b.db.Stop()
	first.Promote()
	b.record(first)
	for db, reason := range map[*pgtest.DB]string{early: "two promotions chose timeline 2", twin: "different WAL"} {
		db.Promote()
		b.write(db, 100<<10)
		b.refuses(ReceiverConfig{DSN: db.DSN(), AcceptAnyTimeline: true, AcceptGaps: true}, ErrDiverged, reason)
	}
}

func TestCloneCannotShareLog(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	b.record(b.db)
	clone := b.newServer().Start()
	config := ReceiverConfig{DSN: clone.DSN(), AcceptAnyTimeline: true, AcceptGaps: true}
	b.refuses(config, ErrDiverged, "its WAL ends at")
	b.write(clone, 1<<20)
	b.refuses(config, ErrDiverged, "different WAL")
	b.record(b.db)
}

// Two clones commit different rows of the same size. Their next record, a segment switch, has no
// timestamp and is therefore equal.
func TestCloneWithEqualLastRecordIsRefused(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	b.db.Stop()
	clone := b.db.Clone().Start()
	r := b.receive(b.db.Start().Port)
	b.db.SQL("INSERT INTO t VALUES (1)")
	r.awaitFlushed(b.flushed(b.db))
	b.db.SQL("SELECT pg_switch_wal()")
	r.awaitFlushed(b.flushed(b.db))
	b.db.Kill()
	streams := r.Stats().Streams
	clone.SQL("INSERT INTO t VALUES (2)", "SELECT pg_switch_wal()")
	clone.Stop()
	clone.Port = b.db.Port
	clone.Start()
	r.awaitFailure(streams, ErrDiverged, "different WAL")     // compares with its memory
	b.refuses(ReceiverConfig{}, ErrDiverged, "different WAL") // compares with the log
}

func TestOtherSystemVersionOrSegmentSizeIsRefused(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	r := b.receive(b.db.Port)
	other := pgtest.StartDB(t, pgtest.Options{SegmentMiB: 16})
	b.run(b.client, ReceiverConfig{DSN: other.DSN()}).awaitFailure(0, ErrWrongServer, "16 MiB segments")
	b.verify(b.db)
	b.equal("takeovers by the right receiver", r.Stats().Takeovers, 1)

	for log, change := range map[string]func(*Identity){
		"system":  func(id *Identity) { id.SystemID++ },
		"older":   func(id *Identity) { id.Major++ },
		"newer":   func(id *Identity) { id.Major-- },
		"segment": func(id *Identity) { id.SegmentBytes *= 2 },
	} {
		id := b.snapshot().Identity()
		change(&id)
		_, err := b.client.Create(b.ctx(), log, btrlog.LogOptions{Positions: true})
		b.check(err)
		b.check(bind(b.ctx(), b.client, log, id))
		b.run(b.client, ReceiverConfig{Log: log}).awaitFailure(0, ErrWrongServer, id.String(), "pg_upgrade")
	}

	b.db.Stop()
	other.Stop()
	streams := r.Stats().Streams
	other.Port = b.db.Port
	other.Start()
	r.awaitFailure(streams, ErrWrongServer)
}

func TestReceiverRefusesUnsuitableLog(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	b.refuses(ReceiverConfig{Log: "missing"}, btrlog.ErrNotFound)
	for log, options := range map[string]btrlog.LogOptions{
		"plain": {}, "memory": {Positions: true, Durability: btrlog.Memory}, "foreign": {Positions: true},
	} {
		_, err := b.client.Create(b.ctx(), log, options)
		b.check(err)
		if log == "foreign" {
			w, err := b.client.OpenWriter(b.ctx(), log, btrlog.WriterOptions{})
			b.check(err)
			_, err = w.AppendAt(b.ctx(), 1, []byte("an order"))
			b.check(errors.Join(err, w.Close(b.ctx())))
		}
		b.refuses(ReceiverConfig{Log: log}, ErrWrongLog)
	}
	r := b.receive(b.db.Port)
	b.check(b.client.Delete(b.ctx(), testbedLog))
	r.awaitFailure(1, btrlog.ErrNotFound)
}

// recycle makes a server remove all WAL that no slot retains.
func (b *testbed) recycle(db *pgtest.DB) {
	db.Set("wal_keep_size", "0")
	for range 3 {
		db.SQL("SELECT pg_switch_wal()", "CHECKPOINT")
	}
}

func TestNewSlotReservesWAL(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	c, err := connectPrimary(b.ctx(), b.db.DSN(), modePhysical)
	b.check(err)
	defer c.close()
	before := b.flushed(b.db)
	_, _, err = c.ensureSlot(b.ctx(), DefaultName)
	b.check(err)
	b.recycle(b.db)
	b.db.Set("wal_keep_size", "1GB")
	b.record(b.db)
	b.check(b.snapshot().ReadWAL(b.ctx(), Span{1, before, before + 1}, io.Discard))
}

func TestLostSlotIsReplacedIfWALRemains(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	b.record(b.db)
	for _, replacement := range []string{
		"", "pg_create_physical_replication_slot('btrlog')", "pg_create_physical_replication_slot('btrlog', true)",
	} {
		b.db.SQL("SELECT pg_drop_replication_slot('btrlog')", "SELECT pg_switch_wal()", "CHECKPOINT")
		b.db.SQL("SELECT " + replacement)
		b.record(b.db)
	}

	// A failing archive_command retains the WAL of an invalidated slot.
	b.db.Stop()
	b.check(b.db.Configure("archive_mode = on", "archive_command = 'false'"))
	b.db.Start().Set("max_slot_wal_keep_size", "0")
	b.recycle(b.db)
	b.db.Await("SELECT wal_status FROM pg_replication_slots", "lost")
	b.receive(b.db.Port)
	b.commit(b.db)
	b.equal("extents", len(b.snapshot().end.Extents), 1)
	b.equal("the slot is lost", b.db.SQL("SELECT wal_status = 'lost' FROM pg_replication_slots"), "f")
}

func TestRemovedWALIsReportedAndRecordedAsGap(t *testing.T) {
	t.Parallel()
	for name, sql := range map[string]string{
		"slot dropped":     "SELECT pg_drop_replication_slot('btrlog')",
		"slot invalidated": "ALTER SYSTEM SET max_slot_wal_keep_size = 0",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newTestbed(t)
			b.record(b.db)
			old := b.snapshot().end.last().Span
			b.db.SQL(sql)
			b.recycle(b.db)
			b.refuses(ReceiverConfig{AcceptAnyTimeline: true}, ErrGap, old.End.String()+" to ", "--accept-gaps")

			b.run(b.client, ReceiverConfig{AcceptGaps: true}).awaitState(Streaming).stop()
			b.receive(b.db.Port) // The decision is in the log now.
			b.commit(b.db)
			s := b.snapshot()
			b.compare(s.end.last().Span, filepath.Join(b.db.Dir, "pg_wal"))
			b.check(s.ReadWAL(b.ctx(), old, io.Discard))
			if err := s.ReadWAL(b.ctx(), Span{1, old.Start, s.end.last().End}, io.Discard); !errors.Is(err, ErrGap) {
				t.Fatalf("a read across the gap returned %v", err)
			}
		})
	}
}

func TestSlotOnStandbyAdvancesAndRetainsWAL(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	role := b.plainRole()
	standby := b.standby()
	config := ReceiverConfig{DSN: pgtest.DSN(standby.Port, b.db.Port) + role}
	r := b.run(b.client, config)
	standby.Await("SELECT slot_name FROM pg_replication_slots WHERE restart_lsn IS NOT NULL", DefaultName)
	b.verify(b.db)
	standby.Await("SELECT restart_lsn >= '"+b.flushed(b.db).String()+"' FROM pg_replication_slots", "t")
	r.stop()
	b.write(b.db, 2<<20)
	standby.CatchUp(b.db)
	b.db.Kill()
	standby.Promote()
	b.recycle(standby)
	b.run(b.client, config).awaitState(Streaming)
	b.commit(standby)
	s := b.snapshot()
	b.check(s.ReadWAL(b.ctx(), Span{2, s.end.Extents[0].Start, s.end.last().End}, io.Discard))
}

// PostgreSQL 18 can invalidate an idle slot. Such a slot still seems to retain WAL. Older versions
// invalidate slots only for their size.
func TestInvalidatedSlotsAreReplacedOnAllHosts(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	standby := b.standby()
	r := b.receive(b.db.Port, standby.Port)
	const lost = "SELECT wal_status = 'lost' FROM pg_replication_slots"
	standby.Await(lost, "f")
	r.stop()
	setting, on, off := "idle_replication_slot_timeout", "1s", "0"
	if b.snapshot().Identity().Major < 18 {
		setting, on, off = "max_slot_wal_keep_size", "0", "-1"
		standby.Set("wal_keep_size", "0")
		b.write(b.db, 3<<20)
	}
	standby.Set(setting, on)
	b.db.Set(setting, on)
	pgtest.Eventually(t, "the slot to be invalidated", func() bool {
		b.db.SQL("CHECKPOINT")
		return standby.SQL("CHECKPOINT", lost) == "t"
	})
	b.db.SQL("CHECKPOINT")
	standby.Set(setting, off)
	b.record(b.db)
	b.receive(b.db.Port, standby.Port)
	standby.Await(lost, "f")
}
