package archive_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/archive/collect"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A client that is too old for a pack asks for an upgrade. It does not report the records as lost.
func TestFuturePackIsNoLossToAClient(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	c := cluster.NewPlain(t, func(cfg *node.Config) {
		cfg.Shards = 1
		cfg.FlushGrace = 20 * time.Millisecond
		cfg.IdleRelease = 20 * time.Millisecond
	}, "n1")
	store := c.Store
	client := c.Client()
	c.Create(client, "log", btrlog.LogOptions{Replicas: 1, WriteQuorum: 1})
	w := c.Writer(client, "log")
	_, err := w.Append(ctx, []byte("record"))
	must(t, err)
	must(t, w.Close(ctx))
	wait.For(t, "the node to drop the record", func() bool { return c.Dropped("n1") == 1 })
	archive.ReplaceByFuturePack(t, store)

	// The pack must not keep a node from learning what else is archived.
	info, err := client.Info(ctx, "log")
	must(t, err)
	a, err := archive.New(store, archive.Options{})
	must(t, err)
	id := protocol.LogID(info.ID)
	if _, err := a.ListGenuine(ctx, id, 0); !errors.Is(err, archive.ErrTooNew) {
		t.Errorf("the full listing: %v", err)
	}
	if found, err := collect.ListArchived(ctx, a, c.Catalog(), id, 0); err != nil || len(found) != 0 {
		t.Errorf("a node's listing: %v, %v", found, err)
	}

	client = c.Client()
	for name, open := range map[string]func(context.Context, string) (*btrlog.Reader, error){
		"with nodes": client.OpenReader, "from the archive alone": client.OpenArchiveReader,
	} {
		r, err := open(ctx, "log")
		must(t, err)
		if _, err := r.Read(ctx, 1, nil); !errors.Is(err, archive.ErrTooNew) || errors.Is(err, btrlog.ErrDataLoss) {
			t.Errorf("a read %s: %v", name, err)
		}
	}
}
