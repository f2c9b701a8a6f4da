package timed_test

import (
	"errors"
	"slices"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

func TestABackwardScanGoesFromTheNodesIntoTheArchive(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		l := agedLog(t, slices.Repeat([]int{0, 20, 128, 700}, 2500)...)
		r, ctx := l.Reader(l.Client(), "wal"), t.Context()
		cluster.Must(t, l.wantBackward(r.ScanBackward(ctx, 0, 0), l.last, 1))
		if s := r.Stats(); s.HotRecords == 0 || s.ColdRecords == 0 || s.HotRecords+s.ColdRecords != uint64(l.last) {
			t.Errorf("the scan of %d records has counted %+v", l.last, s)
		}
		cluster.Must(t, l.wantBackward(r.ScanBackward(ctx, 317, 4000), 4000, 317))
		cluster.Must(t, l.wantBackward(r.ScanBackward(ctx, 5, 5), 5, 5))
		cluster.Must(t, l.wantBackward(r.ScanBackward(ctx, 6, 5), 5, 6))
		wantError(t, l.wantBackward(r.ScanBackward(ctx, 100, 1), 0, 1), btrlog.ErrInvalid, "lower LSN")
		wantError(t, l.wantBackward(r.ScanBackward(ctx, 1, l.last+1), 0, 1), btrlog.ErrNotFound, "not committed")
		for range r.ScanBackward(ctx, 0, 0) {
			break // the scan must end its requests, or the clock would never stop
		}
	})
}

// A window that is long enough for the small records would take all the large ones into memory.
func TestScansMeetRecordsOfAnotherSize(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		l := recentLog(t, slices.Concat(smallRecords(9000), slices.Repeat([]int{400 << 10}, 40), smallRecords(3000))...)
		r := l.Reader(l.Client(), "wal")
		cluster.Must(t, l.wantBackward(r.ScanBackward(t.Context(), 0, 0), l.last, 1))

		next := btrlog.LSN(1)
		for record, err := range r.Scan(t.Context(), 0, 0) {
			if err != nil || record.LSN != next || !l.is(next, record.Data) {
				t.Fatalf("got LSN %d and %v, want %d", record.LSN, err, next)
			}
			next++
		}
		if next != l.last+1 {
			t.Errorf("the forward scan has ended before LSN %d", next)
		}
		for x := l.last; x > 8000; x-- {
			l.read(r, x)
		}
	})
}

func TestABackwardScanEndsAtAGapAfterTheRecordsAboveIt(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		l := recentLog(t, smallRecords(3000)...)
		client, ctx := l.Client(), t.Context()
		cluster.Must(t, client.Discard(ctx, "wal", l.writer.Info().ID, btrlog.LostRange{From: 2001, To: 3000}))
		l.sizes = append(l.sizes, smallRecords(10)...)
		l.last = cluster.AppendSizes(ctx, t, l.Writer(client, "wal"), smallRecords(10)...)
		cluster.Must(t, client.Trim(ctx, "wal", 1500))

		r := l.Reader(l.Client(), "wal")
		wantRange(t, l.wantBackward(r.ScanBackward(ctx, 0, 0), l.last, 3001), btrlog.ErrDataLoss, 2001, 3000)
		cluster.Must(t, l.wantBackward(r.ScanBackward(ctx, 0, 2000), 2000, 1500))
		wantRange(t, l.wantBackward(r.ScanBackward(ctx, 7, 2000), 2000, 1500), btrlog.ErrTrimmed, 7, 1499)

		var seen []btrlog.LSN
		crossing := r.CrossingGaps(func(gap btrlog.LostRange) error {
			seen = append(seen, gap.To, gap.From)
			return nil
		})
		for record, err := range crossing.ScanBackward(ctx, 1999, 3002) {
			cluster.Must(t, err)
			seen = append(seen, record.LSN)
		}
		if want := []btrlog.LSN{3002, 3001, 3000, 2001, 2000, 1999}; !slices.Equal(seen, want) {
			t.Errorf("across the gap, the scan gave %v, want %v", seen, want)
		}
	})
}

func TestABackwardScanReportsALossThatNobodyHasAccepted(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		l := agedLog(t, smallRecords(8000)...)
		l.Lose(t, 2500)
		r := l.Reader(l.Client(), "wal")
		var gap *btrlog.Error
		for _, err := range r.Scan(t.Context(), 0, 0) {
			if err != nil {
				wantError(t, err, btrlog.ErrDataLoss, "")
				errors.As(err, &gap)
			}
		}
		wantError(t, l.wantBackward(r.ScanBackward(t.Context(), 0, 0), l.last, gap.To+1), btrlog.ErrDataLoss, "")
		for x := gap.To + 300; x > gap.To; x-- {
			l.read(r, x)
		}
	})
}
