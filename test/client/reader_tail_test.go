package btrlog_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/objstore"
)

// lateStore runs a function between the next read of a log's metadata and its reply.
type lateStore struct {
	objstore.Store
	meanwhile atomic.Pointer[func()]
}

func (s *lateStore) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, objstore.Info, error) {
	body, info, err := s.Store.Get(ctx, key, r)
	if strings.HasPrefix(key, "logs/") {
		if f := s.meanwhile.Swap(nil); f != nil {
			(*f)()
		}
	}
	return body, info, err
}

// Nodes that have forgotten a log reply as if it were empty, and so does its collected archive.
func TestTailThatStallsAcrossADeletion(t *testing.T) {
	t.Parallel()
	c := newCollectingCluster(t)
	store := &lateStore{Store: c.store}
	client, slow := c.client(), c.client(func(cfg *btrlog.Config) { cfg.Store = store })
	for name, open := range map[string]func(context.Context, string) (*btrlog.Reader, error){
		"nodes": slow.OpenReader, "archive": slow.OpenArchiveReader,
	} {
		id := c.create(client, name, btrlog.LogOptions{FlushAge: 50 * time.Millisecond}).ID
		fill(t, c.writer(client, name), 3)
		eventually(t, "records are archived", func() bool { return c.archivedOf(name) > 0 })
		r, err := open(patient(t), name)
		if err != nil {
			t.Fatal(err)
		}
		remove := func() {
			if err := client.Delete(patient(t), name); err != nil {
				t.Fatal(err)
			}
			eventually(t, "nothing is left of the log", func() bool {
				for _, n := range c.nodes {
					for _, shard := range n.Status().Detail {
						if len(shard.Logs) > 0 {
							return false
						}
					}
				}
				return c.archived(id, anyLSN) == 0
			})
		}
		store.meanwhile.Store(&remove)
		if tail, err := r.Tail(patient(t)); !errors.Is(err, btrlog.ErrNotFound) {
			t.Errorf("from the %s, Tail returns %d, %v; want ErrNotFound", name, tail, err)
		}
	}
}
