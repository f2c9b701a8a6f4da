package work

import (
	"context"
	"errors"
	"fmt"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard/archiver"
)

// An object outlasts any power failure, so it may prove only records that do so too (A9). Before a
// worker writes records of a log with memory durability, it has the log's nodes sync them.

// errUnsynced means that a range must wait for other nodes. The object store is not at fault.
var errUnsynced = errors.New("the log has memory durability, and too few of its nodes have these records on disk")

func unsynced(s *protocol.Segment) error {
	return fmt.Errorf("LSNs %d to %d: %w; start the nodes that are down, or, after a power failure, "+
		"open the log for writing", s.First, s.Last, errUnsynced)
}

// flushSynced is Archive.Flush for a range that needs a sync.
func (w *Worker) flushSynced(
	ctx context.Context, j archiver.Job, src archive.RecordSource,
) ([]protocol.ArchivedObject, error) {
	plan := archive.PackPlan{Plan: j.Segment, Source: src}
	if j.Segment.Rank != 0 {
		// Usually the first node has written the object, and nobody needs to sync again.
		found, err := w.Archive.Look(ctx, j.Segment, src)
		if err != nil || archive.Covers(found, j.Segment) {
			return found, err
		}
	}

	synced := w.Sync(ctx, []*protocol.Segment{&j.Segment})[0]
	switch {
	case j.Key.Snapshot:
		// These may be the last copies. The object keeps them all, and only proves fewer.
		plan.Plan.CLSN = min(plan.Plan.CLSN, synced)
	case synced < j.Segment.First:
		return nil, unsynced(&j.Segment)
	default:
		plan = cutAfter(plan, synced)
	}

	plan.Plan.Late = w.Now() > j.Late
	return w.Archive.Flush(ctx, plan.Plan, plan.Source)
}

// cutAfter leaves the records after an LSN to a later plan.
func cutAfter(whole archive.PackPlan, last protocol.LSN) archive.PackPlan {
	if last >= whole.Plan.Last {
		return whole
	}

	part := whole
	part.Plan.Last = last
	part.Plan.CLSN = last
	part.Plan.Complete = false
	part.Source = func(yield func(archive.Record, error) bool) {
		for record, err := range whole.Source {
			if !yield(record, err) || record.LSN == last {
				return
			}
		}
	}
	return part
}

// packSynced packs as much of each range as is synced, and returns a result for each.
func (p *Packer) packSynced(ctx context.Context, plans []archive.PackPlan) []archive.PackResult {
	results := make([]archive.PackResult, len(plans))
	var ready []archive.PackPlan
	var places []int
	for i, synced := range p.syncAll(ctx, plans) {
		if synced < plans[i].Plan.First {
			results[i].Err = unsynced(&plans[i].Plan)
			continue
		}
		ready = append(ready, cutAfter(plans[i], synced))
		places = append(places, i)
	}

	for i, result := range p.pack(ctx, ready) {
		results[places[i]] = result
	}
	return results
}

// syncAll returns for each range the LSN up to which it may be archived.
func (w *Worker) syncAll(ctx context.Context, plans []archive.PackPlan) []protocol.LSN {
	synced := make([]protocol.LSN, len(plans))
	var volatile []*protocol.Segment
	var places []int
	for i := range plans {
		synced[i] = plans[i].Plan.Last
		if plans[i].Plan.NeedsSync() {
			volatile = append(volatile, &plans[i].Plan)
			places = append(places, i)
		}
	}

	if len(volatile) > 0 {
		for i, lsn := range w.Sync(ctx, volatile) {
			synced[places[i]] = lsn
		}
	}
	return synced
}
