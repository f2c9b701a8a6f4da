package client_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func TestArchivedRecordsSurviveAllNodes(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Three...)
	ctx := cluster.Patient(t)
	client := c.Client()
	c.Create(client, "log", btrlog.LogOptions{FlushAge: time.Hour})
	early := c.Reader(client, "log") // it knows no nodes yet
	expect := func(archived func(context.Context) (btrlog.LSN, error), want btrlog.LSN) {
		t.Helper()
		if got, err := archived(ctx); got != want || err != nil {
			t.Fatalf("the log is archived up to %d, error %v; want %d", got, err, want)
		}
	}
	expect(early.Archived, 0)

	w := c.Writer(client, "log")
	cluster.Fill(t, w, 3)
	expect(w.Archived, 0)
	failsWith(t, btrlog.ErrInvalid, w.Archive(ctx, 4))
	cluster.Must(t, w.Archive(ctx, 2))
	expect(w.Archived, 3)
	expect(early.Archived, 3)

	c.NodeStore.ArchiveDown.Store(true)
	cluster.Fill(t, w, 2)
	failsWith(t, btrlog.ErrUnavailable, cluster.TimesOut(t, 200*time.Millisecond, cluster.Mentions("up to 3"),
		func(ctx context.Context) error { return w.Archive(ctx, 5) }))
	expect(w.Archived, 3)
	c.NodeStore.ArchiveDown.Store(false)
	cluster.Must(t, w.Archive(ctx, 5))

	for _, name := range cluster.Three {
		c.Stop(name)
	}
	_, err := early.Archived(ctx)
	failsWith(t, btrlog.ErrUnavailable, err)
	cold, err := client.OpenArchiveReader(ctx, "log")
	cluster.Must(t, err)
	expect(cold.Archived, 5)
	cluster.Check(t, cold, 1, 5)
}

// These logs are archived only after their nodes have synced (A9), for which a quorum is enough.
func TestLogsInMemoryAreArchived(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t, func(cfg *node.Config) { cfg.PackEvery = 100 * time.Millisecond })
	client := c.Client()
	options := btrlog.LogOptions{Durability: btrlog.Memory, FlushAge: time.Second, SegmentBytes: 256 << 10}
	var writers []*btrlog.Writer
	for i := range 20 {
		c.Create(client, fmt.Sprint(i), options)
		writers = append(writers, c.Writer(client, fmt.Sprint(i)))
	}
	round := func() {
		cluster.Fill(t, writers[0], 15_000) // whole segments; the other logs go into packs
		var ends []btrlog.LSN
		for _, w := range writers {
			ends = append(ends, cluster.Fill(t, w, 3))
		}
		for i, end := range ends {
			wait.For(t, "the archive", func() bool { return c.ArchivedOf(fmt.Sprint(i)) >= end })
			cold, err := client.OpenArchiveReader(t.Context(), fmt.Sprint(i))
			cluster.Must(t, err)
			cluster.Check(t, cold, 1, end)
		}
	}

	round()
	c.Stop("n3")
	round()
}
