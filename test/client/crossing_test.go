package client_test

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

func TestReaderCrossesOnlyAcceptedGaps(t *testing.T) {
	t.Parallel()
	ctx := cluster.Patient(t)
	c := cluster.New(t, cluster.Three...)
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{})
	w := c.Writer(client, "orders")
	cluster.Must(t, w.Archive(ctx, cluster.Fill(t, w, 2)))
	cluster.Must(t, w.Close(ctx))
	for _, name := range cluster.Three {
		c.Stop(name)
		c.Wipe(name)
	}
	replace := map[string]string{}
	for _, name := range cluster.Three {
		c.Start(name)
		replace[name] = name
	}
	client = c.Client()
	consent := &btrlog.AcceptLoss{Log: w.Info().ID, Epoch: w.Info().Epoch, Gone: cluster.Three, Wait: time.Second}
	w, err := client.OpenWriter(ctx, "orders", btrlog.WriterOptions{Replace: replace, AcceptLoss: consent})
	cluster.Must(t, err)
	gap := w.Info().Lost[0]

	var seen []string
	plain := c.Reader(c.Client(), "orders")
	crossing := plain.CrossingGaps(func(l btrlog.LostRange) error {
		seen = append(seen, fmt.Sprintf("gap %d to %d, skipped %t", l.From, l.To, l.Skipped))
		return nil
	})
	want := func(what string, records iter.Seq2[btrlog.Record, error], wantErr error, events ...string) {
		t.Helper()
		seen = nil
		var last error
		for record, err := range records {
			last = err
			if err == nil {
				seen = append(seen, fmt.Sprint(record.LSN))
			}
			if record.LSN == gap.To+1 {
				break
			}
		}
		if !errors.Is(last, wantErr) || !slices.Equal(seen, events) {
			t.Errorf("%s: want %q and the error %v, got %q and %v", what, events, wantErr, seen, last)
		}
	}
	theGap := fmt.Sprintf("gap 3 to %d, skipped true", gap.To)
	want("a gap at the end", crossing.Scan(ctx, 0, 0), nil, "1", "2", theGap)

	behind := fmt.Sprint(cluster.Fill(t, w, 1))
	want("Scan", crossing.Scan(ctx, 0, 0), nil, "1", "2", theGap, behind)
	want("Follow", crossing.Follow(ctx, 2), nil, "2", theGap, behind)
	want("a scan that begins in the gap", crossing.ScanStored(ctx, 9, 0), nil, theGap, behind)
	want("a scan that ends in the gap", crossing.Scan(ctx, 2, 9), nil, "2", theGap)
	want("the default", plain.Scan(ctx, 0, 0), btrlog.ErrDataLoss, "1", "2")
	refusal := errors.New("the caller cannot go on")
	refusing := plain.CrossingGaps(func(btrlog.LostRange) error { return refusal })
	want("a caller that refuses", refusing.Scan(ctx, 0, 0), refusal, "1", "2")

	c.Lose(t, 1)
	fresh := c.Reader(c.Client(), "orders").CrossingGaps(func(btrlog.LostRange) error { return refusal })
	want("a loss that nobody has accepted", fresh.Scan(ctx, 1, 2), btrlog.ErrDataLoss)
}
