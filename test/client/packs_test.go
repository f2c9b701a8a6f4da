package client_test

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
)

// packCounter counts the reads of packs.
type packCounter struct {
	*cluster.CountingStore
	reads atomic.Int64
}

func (s *packCounter) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, objstore.Info, error) {
	if strings.HasPrefix(key, "pack/") {
		s.reads.Add(1)
	}
	return s.Store.Get(ctx, key, r)
}

// A mirror has thousands of readers, and each small log may be in any pack.
func TestReadersShareThePacksDirectories(t *testing.T) {
	t.Parallel()
	const logs, rounds = 12, 3
	c := cluster.NewPlain(t, func(cfg *node.Config) { cfg.PackEvery = 300 * time.Millisecond }, "n1")
	var writers []*btrlog.Writer
	for i := range logs {
		c.Create(c.Client(), fmt.Sprint(i), btrlog.LogOptions{Replicas: 1, FlushAge: time.Second})
		writers = append(writers, c.Writer(c.Client(), fmt.Sprint(i)))
	}
	for round := range btrlog.LSN(rounds) {
		for _, w := range writers {
			cluster.Fill(t, w, 1)
		}
		for i := range logs {
			wait.For(t, "the archive", func() bool { return btrlog.LSN(c.ArchivedOf(fmt.Sprint(i))) > round })
		}
	}
	packs, err := c.NodeStore.List(t.Context(), "pack/", "", 0)
	cluster.Must(t, err)

	store := &packCounter{CountingStore: c.Store}
	client := c.Client(func(cfg *btrlog.Config) { cfg.Store = store })
	for i := range logs {
		cold, err := client.OpenArchiveReader(t.Context(), fmt.Sprint(i))
		cluster.Must(t, err)
		cluster.Check(t, cold, 1, rounds)
	}
	if got, most := store.reads.Load(), len(packs.Objects)+logs*rounds; got == 0 || got > int64(most) {
		t.Errorf("%d reads of packs; want at most one for each pack and each record, which is %d", got, most)
	}
}
