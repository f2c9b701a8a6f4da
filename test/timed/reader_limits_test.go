//go:build btrlog_synctest

package timed_test

import (
	"context"
	"iter"
	"math"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

func firstError(records iter.Seq2[btrlog.Record, error]) error {
	for _, err := range records {
		if err != nil {
			return err
		}
	}
	return nil
}

func TestCallsWithTheHighestNumbers(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		l := recentLog(t, smallRecords(600)...)
		r, ctx := l.Reader(l.Client(), "wal"), t.Context()
		crossing := r.CrossingGaps(func(btrlog.LostRange) error { return nil })
		for _, top := range []btrlog.LSN{math.MaxInt64, math.MaxInt64 + 1, math.MaxUint64 - 1, math.MaxUint64} {
			cluster.Must(t, l.wantBackward(r.ScanBackward(ctx, 1, top), l.last, 1))
			cluster.Must(t, l.wantBackward(r.ScanBackward(ctx, 0, top), l.last, 1))
			cluster.Must(t, l.wantBackward(crossing.ScanBackward(ctx, 300, top), l.last, 300))
			cluster.Must(t, l.wantBackward(r.ScanBackward(ctx, top, top), 0, 1))
			wantError(t, firstError(r.ScanBackward(ctx, top, 5)), btrlog.ErrInvalid, "reversed")
			wantRange(t, firstError(r.Scan(ctx, 1, top)), btrlog.ErrNotFound, l.last+1, top)
			cluster.Must(t, firstError(r.Scan(ctx, top, 0)))
			cluster.Must(t, firstError(r.Scan(ctx, top, 5)))
			wantRange(t, firstError(r.Scan(ctx, top, top)), btrlog.ErrNotFound, top, top)
			wantError(t, l.client.Trim(ctx, "wal", top), btrlog.ErrInvalid, "committed up to")
			wantError(t, l.writer.Trim(ctx, top), btrlog.ErrInvalid, "committed up to")
		}
		wantError(t, firstError(r.Follow(ctx, math.MaxUint64)), btrlog.ErrInvalid, "out of range")
		brief, done := context.WithTimeout(ctx, 5*time.Second)
		defer done()
		_, err := r.Await(brief, math.MaxUint64)
		wantError(t, err, btrlog.ErrUnavailable, "waiting for LSN")
	})
}

// The nodes serve records without the object store, but none of these is a reason to do so.
func TestNoCircumstanceBringsADestroyedRecordBack(t *testing.T) {
	trim := func(l *undoLog) { cluster.Must(l.T, l.client.Trim(l.T.Context(), "wal", 9)) }
	for what, prepare := range map[string]func(*undoLog, *btrlog.Client, *mutedStore, *btrlog.Reader) time.Duration{
		"a short deadline": func(l *undoLog, _ *btrlog.Client, _ *mutedStore, _ *btrlog.Reader) time.Duration {
			trim(l)
			<-time.After(time.Second)
			return 20 * time.Millisecond
		},
		"an outage that is over": func(l *undoLog, _ *btrlog.Client, s *mutedStore, r *btrlog.Reader) time.Duration {
			s.muted.Store(true)
			<-time.After(time.Second)
			l.read(r, 7)
			<-time.After(5 * time.Minute)
			s.muted.Store(false)
			trim(l)
			<-time.After(time.Second)
			return time.Minute
		},
		"an outage after its own": func(l *undoLog, own *btrlog.Client, s *mutedStore, _ *btrlog.Reader) time.Duration {
			cluster.Must(l.T, own.Discard(l.T.Context(), "wal", l.writer.Info().ID, btrlog.LostRange{From: 5, To: 10}))
			s.muted.Store(true)
			return time.Minute
		},
	} {
		t.Run(what, func(t *testing.T) {
			cluster.Simulate(t, func(t *testing.T) {
				l := recentLog(t, smallRecords(10)...)
				store := &mutedStore{Store: &cluster.DistantStore{Store: l.Store}}
				defer store.muted.Store(false)
				client := l.Client(func(cfg *btrlog.Config) { cfg.Store = store })
				r := l.Reader(client, "wal")
				l.read(r, 1) // the client learns the node's address
				ctx, done := context.WithTimeout(t.Context(), prepare(l, client, store, r))
				defer done()
				if data, err := r.Read(ctx, 7, nil); err == nil {
					t.Errorf("the destroyed record reads as %.20q", data)
				}
			})
		})
	}
}

func TestAFollowerAtTheEndNeverWaitsForTheStore(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		l := recentLog(t, smallRecords(1)...)
		store := &cluster.DistantStore{Store: l.Store}
		r := l.Reader(l.Client(func(cfg *btrlog.Config) { cfg.Store = store }), "wal")
		for record, err := range r.Follow(t.Context(), 1) {
			cluster.Must(t, err)
			if record.LSN > 1 {
				sent, err := time.Parse(time.RFC3339Nano, string(record.Data))
				if took := time.Since(sent); err != nil || took > 20*time.Millisecond {
					t.Fatalf("LSN %d took %v, %v", record.LSN, took, err)
				}
			}
			if record.LSN == 60 {
				return
			}
			time.AfterFunc(time.Duration(record.LSN)*73*time.Millisecond, func() {
				x, err := l.writer.Append(t.Context(), time.Now().AppendFormat(nil, time.RFC3339Nano))
				if err == nil {
					_ = l.writer.Sync(t.Context(), x) // the follower shows whether it has worked
				}
			})
		}
	})
}
