package archive_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/archive/collect"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/testport"
	"github.com/btrlog/btrlog/objstore/memory"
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
	store, quiet := memory.New(memory.Options{Now: time.Now}), slog.New(slog.DiscardHandler)
	port, release := testport.Reserve(t)
	defer release()
	n, err := node.Start(ctx, node.Config{
		ID: "n1", Dir: t.TempDir(), Listen: fmt.Sprint("127.0.0.1:", port), Store: store, Shards: 1, Logger: quiet,
		SegmentBytes: 2 << 20, FlushGrace: 20 * time.Millisecond, PackEvery: -1,
		IdleRelease: 20 * time.Millisecond,
	})
	must(t, err)
	defer func() { must(t, n.Close()) }()
	connect := func() *btrlog.Client {
		c, err := btrlog.Connect(ctx, btrlog.Config{Store: store, Timeout: time.Minute, Logger: quiet})
		must(t, err)
		t.Cleanup(func() { must(t, c.Close()) })
		return c
	}
	client := connect()
	_, err = client.Create(ctx, "log", btrlog.LogOptions{Replicas: 1, WriteQuorum: 1})
	must(t, err)
	w, err := client.OpenWriter(ctx, "log", btrlog.WriterOptions{})
	must(t, err)
	_, err = w.Append(ctx, []byte("record"))
	must(t, err)
	must(t, w.Close(ctx))
	dropped := func() bool {
		logs := n.Status().Detail[0].Logs
		return len(logs) == 1 && logs[0].DroppedThrough == 1
	}
	for tick := time.Tick(5 * time.Millisecond); !dropped(); <-tick {
		must(t, ctx.Err())
	}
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
	catalog, err := meta.New(store, meta.Config{Random: rand.Uint64, Now: time.Now,
		Sleep: func(ctx context.Context, _ time.Duration) error { return ctx.Err() }})
	must(t, err)
	if found, err := collect.ListArchived(ctx, a, catalog, id, 0); err != nil || len(found) != 0 {
		t.Errorf("a node's listing: %v, %v", found, err)
	}

	client = connect()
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
