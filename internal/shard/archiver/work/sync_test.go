package work

import (
	"context"
	"slices"
	"testing"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard/archiver"
	"github.com/btrlog/btrlog/objstore/memory"
)

// Each log has the committed LSNs 1 to 9, of which its nodes have synced none, some or all.
func TestObjectsProveOnlySyncedRecords(t *testing.T) {
	synced := []protocol.LSN{0, 5, 9}
	records := func(yield func(archive.Record, error) bool) {
		for lsn := range protocol.LSN(9) {
			if !yield(archive.Record{LSN: lsn + 1, Label: 1, Data: []byte("x")}, nil) {
				return
			}
		}
	}
	var plans []archive.PackPlan
	for i := range synced {
		plans = append(plans, archive.PackPlan{Source: records, Plan: protocol.Segment{
			Log: protocol.LogID(i + 1), Label: 1, SegStart: 1, First: 1, Last: 9, CLSN: 9, Complete: true,
			Volatile: protocol.Volatile{Epoch: 1, Start: 1, Qw: 2},
		}})
	}

	for _, way := range []string{"segment", "pack", "snapshot"} {
		a, err := archive.New(memory.New(memory.Options{}), archive.Options{})
		if err != nil {
			t.Fatal(err)
		}
		p := Packer{Wrote: func(int) {}, Worker: &Worker{
			Archive: a,
			Bound:   context.WithCancel,
			Now:     func() protocol.Time { return 1 },
			Sync: func(_ context.Context, ranges []*protocol.Segment) (lsns []protocol.LSN) {
				for _, s := range ranges {
					lsns = append(lsns, synced[s.Log-1])
				}
				return lsns
			},
		}}
		results := make([]archive.PackResult, len(plans))
		if way == "pack" {
			results = p.packSynced(t.Context(), plans)
		} else {
			for i, plan := range plans {
				job := archiver.Job{Key: archiver.Key{Snapshot: way == "snapshot"}, Segment: plan.Plan}
				results[i].Objects, results[i].Err = p.flushSynced(t.Context(), job, records)
			}
		}

		for i, lsn := range synced {
			want := []protocol.ArchivedObject{{Label: 1, First: 1, Last: lsn, CLSN: lsn}}
			outcome := archiver.Done
			if way == "snapshot" {
				want[0].Last = 9
			} else if lsn == 0 {
				want = nil
				outcome = archiver.Unsynced
			}
			if got := ResultOf(archiver.Key{}, results[i].Objects, results[i].Err); got.Outcome != outcome {
				t.Errorf("a %s that is synced up to %d ends with %+v", way, lsn, got)
			}
			got, err := a.ListObjects(t.Context(), plans[i].Plan.Log, 0)
			if err != nil || !slices.Equal(got, want) {
				t.Errorf("a %s that is synced up to %d leaves %+v, error %v", way, lsn, got, err)
			}
		}
	}
}
