package client_test

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// One caller carries out the appends of the others, which must each get their own result.
func TestWaitingAppendsKeepTheirOrderAndResults(t *testing.T) {
	t.Parallel()
	const window = 16
	c := cluster.New(t, "n1")
	client := c.Client()
	c.Create(client, "wal", btrlog.LogOptions{Replicas: 1, Window: window, Positions: true})
	w := c.Writer(client, "wal")
	ctx := cluster.Patient(t)
	c.Stop("n1")
	for range window {
		_, err := w.TryAppend(nil)
		cluster.Must(t, err)
	}

	var callers sync.WaitGroup
	queued := 0
	enqueue := func(want btrlog.LSN, wantErr error, call func() (btrlog.LSN, error)) {
		callers.Go(func() {
			if got, err := call(); got != want || !errors.Is(err, wantErr) {
				t.Errorf("got LSN %d and %v, want %d and %v", got, err, want, wantErr)
			}
		})
		queued++
		wait.For(t, "the append to wait", func() bool { return client.Stats().WaitingForSpace == queued })
	}
	sizes := map[btrlog.LSN]int{17: 10, 18: 0, 19: 300, 20: 20, 21: 100 << 10, 22: 30}
	record := func(x btrlog.LSN) []byte { return cluster.Record(x, sizes[x]) }
	impatient, giveUp := context.WithCancel(ctx)
	defer giveUp()
	enqueue(17, nil, func() (btrlog.LSN, error) { return w.Append(ctx, record(17)) })
	enqueue(18, nil, func() (btrlog.LSN, error) { return w.AppendAt(ctx, 7, record(18)) })
	enqueue(0, btrlog.ErrInvalid, func() (btrlog.LSN, error) { return w.AppendAt(ctx, 6, []byte("too low")) })
	enqueue(0, context.Canceled, func() (btrlog.LSN, error) { return w.Append(impatient, []byte("given up")) })
	enqueue(20, nil, func() (btrlog.LSN, error) {
		_, last, err := w.AppendBatch(ctx, [][]byte{record(19), record(20)})
		return last, err
	})
	enqueue(21, nil, func() (btrlog.LSN, error) { return w.Append(ctx, record(21)) })
	enqueue(22, nil, func() (btrlog.LSN, error) { return w.Append(ctx, record(22)) })
	giveUp()
	wait.For(t, "one append to give up", func() bool { return client.Stats().WaitingForSpace == queued-1 })

	c.Start("n1")
	callers.Wait()
	cluster.Must(t, w.Sync(ctx, 22))
	for rec, err := range c.Reader(c.Client(), "wal").Scan(ctx, 18, 22) {
		if err != nil || rec.Position != 7 || !bytes.Equal(rec.Data, record(rec.LSN)) {
			t.Errorf("LSN %d has %d bytes at position %d: %v", rec.LSN, len(rec.Data), rec.Position, err)
		}
	}
}

// An append that reports an error has no LSN, even if its context ends while it is admitted.
func TestCancelledAppendersLeaveOnlyWhatTheyWereTold(t *testing.T) {
	t.Parallel()
	const callers, each = 16, 200
	c := cluster.New(t, "n1")
	client := c.Client()
	c.Create(client, "log", btrlog.LogOptions{Replicas: 1, Window: 32})
	w := c.Writer(client, "log")

	var told sync.Map
	var all sync.WaitGroup
	for caller := range callers {
		all.Go(func() {
			for i := range each {
				ctx, cancel := context.WithCancel(t.Context())
				if i%2 == 0 {
					go cancel()
				}
				record := []byte{byte(caller), byte(i)}
				lsn, err := w.Append(ctx, record)
				cancel()
				if err == nil {
					told.Store(lsn, record)
				} else if i%2 != 0 || !errors.Is(err, context.Canceled) {
					t.Error(err)
				}
			}
		})
	}
	all.Wait()

	last := w.Info().Next - 1
	cluster.Must(t, w.Sync(cluster.Patient(t), last))
	for rec, err := range c.Reader(c.Client(), "log").Scan(t.Context(), 1, last) {
		cluster.Must(t, err)
		if want, ok := told.Load(rec.LSN); !ok || !bytes.Equal(rec.Data, want.([]byte)) {
			t.Fatalf("LSN %d holds %v, but was given to the append of %v", rec.LSN, rec.Data, want)
		}
	}
}
