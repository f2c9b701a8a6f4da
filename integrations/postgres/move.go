package postgres

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/btrlog/btrlog/internal/base/sparselog"
)

// This file has the part of Init that binds the server to the log, or moves it there from another.

// checkBinding finds the log that the server is bound to, and refuses to leave it without Move. A
// server without that log's slot is free: it is a restored one, a clone, or has stopped using it.
func (in *initializer) checkBinding(ctx context.Context, log *Snapshot) error {
	all, err := in.conn.bindings(ctx)
	if err != nil {
		return err
	}
	rows, err := in.conn.query(ctx, "SELECT slot_name FROM pg_catalog.pg_replication_slots")
	if err != nil {
		return err
	}
	hasSlot := func(b binding) bool {
		return slices.ContainsFunc(rows, func(row []string) bool { return row[0] == b.Slot })
	}
	in.yields = func(b binding) bool { return in.config.Move || !hasSlot(b) || b.isVoid(ctx, in.client) }
	wanted := newBinding(in.config.Source, log, 0)
	in.former, _ = all.rival(wanted, nil)
	if hasSlot(in.former) && !in.former.isVoid(ctx, in.client) {
		if err := in.askFormerLog(ctx); err != nil {
			return err
		}
	}
	return all.admit(wanted, in.yields)
}

// bindServer leaves a slot of an earlier release to its receivers. Only they know its log.
func (in *initializer) bindServer(ctx context.Context) error {
	if in.view.Slot != nil && !in.config.Move {
		return nil
	}
	log, err := OpenSnapshot(ctx, in.client, in.config.Log)
	if err != nil {
		return err
	}
	// The first round proves that the log can continue, while the former one still works.
	if err := in.catchUp(ctx, log, false); errors.Is(err, ErrGap) {
		return fmt.Errorf("%w: log %q ends before the WAL that the server still has, so the server was not moved; "+
			"stop the receivers and copy the old log again, or move to a new log and take a base backup",
			ErrGap, in.config.Log)
	} else if err != nil {
		return err
	}

	var role string // The receivers' role must be able to renew the binding.
	if in.conn.ParameterStatus("is_superuser") == "on" {
		role = in.config.Role
	}
	wanted := newBinding(in.config.Source, log, in.timeline)
	wanted.From = in.leaves
	if err := in.conn.setBinding(ctx, wanted, role, in.yields); err != nil || !in.config.Move {
		return err
	}
	in.result.MovedFrom, in.result.FormerLogKnows = in.former.Log, in.leaves == ""

	// A receiver looks at the binding after it has got its slot, so no later one confirms anything.
	for _, slot := range slices.Compact([]string{in.config.Slot, in.former.Slot}) {
		use, err := in.conn.slotUse(ctx, slot)
		if err == nil && use.pid != "" {
			err = in.conn.evict(ctx, slot, use.pid)
		}
		if err != nil {
			return fmt.Errorf("a receiver of the former log may still confirm commits: %w; repeat this command", err)
		}
	}
	if in.reachesFormer { // The new log must get its commits whatever the former one does.
		in.result.FormerLogKnows = in.recordDeparture(ctx, wanted) == nil
	}
	if err := in.catchUp(ctx, log, true); err != nil {
		return fmt.Errorf("the server is bound to the log, which still lacks commits: %w; repeat this command", err)
	}
	return nil
}

// catchUp gives a copy of the former log the WAL that has come since. Otherwise a restore from the
// copy would silently lack commits until its first receiver runs.
func (in *initializer) catchUp(ctx context.Context, log *Snapshot, isBound bool) error {
	if !in.config.Move || len(log.Timelines()) == 0 {
		return nil
	}
	a, err := seize(ctx, log.client, in.config.Log)
	if err != nil {
		return err
	}
	defer closeWriter(a.writer)
	r := resumption{log: a, conn: in.conn, moving: true, Receiver: &Receiver{
		config: ReceiverConfig{Slot: in.config.Slot}, logger: sparselog.New(slog.Default())}}
	if r.server, err = in.conn.identify(ctx); err != nil {
		return err
	}
	for { // Each round reaches the end of a timeline.
		next, err := r.plan(ctx)
		if err != nil {
			return err
		}
		if isBound {
			next.MovedTo = departure{}
		}
		if err := a.commitCatalog(ctx, next); err != nil {
			return err
		}
		span, _ := r.lineage.Find(next.last().Timeline)
		if err := r.copyWAL(ctx, min(span.End, r.server.flushed), in.view.Now.UnixMicro()-serverEpoch); err != nil {
			return err
		}
		if span.Timeline == r.server.timeline {
			return nil
		}
	}
}

// copyWAL extends the log's last extent up to an LSN.
func (r *resumption) copyWAL(ctx context.Context, to LSN, sent int64) error {
	for from := r.log.end.last().End; from < to; from = r.log.end.last().End {
		wal, err := r.fetch(ctx, from, min(to, r.server.SegmentStart(from)+LSN(r.server.SegmentBytes)))
		if err != nil {
			return err
		}
		for piece := range slices.Chunk(wal, chunkBytes) {
			if err := r.log.appendChunk(ctx, append(make([]byte, chunkHeaderBytes), piece...), sent); err != nil {
				return err
			}
		}
	}
	return r.log.sync(ctx)
}
