package client_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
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
	store := &lateStore{Store: c.Store}
	client, slow := c.Client(), c.Client(func(cfg *btrlog.Config) { cfg.Store = store })
	for name, open := range map[string]func(context.Context, string) (*btrlog.Reader, error){
		"nodes": slow.OpenReader, "unchanged": slow.OpenReader, "archive": slow.OpenArchiveReader,
	} {
		id := c.Create(client, name, btrlog.LogOptions{FlushAge: 50 * time.Millisecond}).ID
		cluster.Fill(t, c.Writer(client, name), 3)
		wait.For(t, "records are archived", func() bool { return c.ArchivedOf(name) > 0 })
		r, err := open(cluster.Patient(t), name)
		if err != nil {
			t.Fatal(err)
		}
		if name != "unchanged" {
			c.Writer(client, name) // With new metadata, Tail asks the nodes only after it has read that.
		}
		remove := func() {
			if err := client.Delete(cluster.Patient(t), name); err != nil {
				t.Fatal(err)
			}
			wait.For(t, "nothing is left of the log", func() bool {
				for _, n := range c.Nodes {
					for _, shard := range n.Status().Detail {
						if len(shard.Logs) > 0 {
							return false
						}
					}
				}
				return archived(c, id, anyLSN) == 0
			})
		}
		store.meanwhile.Store(&remove)
		tail, err := r.Tail(cluster.Patient(t))
		if name == "unchanged" && err == nil && tail == 3 { // the nodes have answered before the deletion
			continue
		}
		if !errors.Is(err, btrlog.ErrNotFound) {
			t.Errorf("from the %s, Tail returns %d, %v; want ErrNotFound", name, tail, err)
		}
	}
}
