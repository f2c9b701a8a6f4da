package timed_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/slowlock"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
)

// hookedStore lets a test act between the requests of one client.
type hookedStore struct {
	objstore.Store
	unreadable atomic.Bool
	aroundPut  func(put func())
}

func (s *hookedStore) use(cfg *btrlog.Config) { s.Store, cfg.Store = cfg.Store, s }

func (s *hookedStore) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, objstore.Info, error) {
	if s.unreadable.Load() {
		return nil, objstore.Info{}, objstore.ErrDenied
	}
	return s.Store.Get(ctx, key, r)
}

func (s *hookedStore) Put(
	ctx context.Context, key string, body []byte, meta map[string]string, cond objstore.Condition,
) (info objstore.Info, err error) {
	put := func() { info, err = s.Store.Put(ctx, key, body, meta, cond) }
	if around := s.aroundPut; around != nil {
		s.aroundPut = nil
		around(put)
	} else {
		put()
	}
	return info, err
}

func TestSilenceIsJudgedForOneEpoch(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c, store := cluster.New(t, "n1", "n2", "n3"), new(hookedStore)
		w, r := cluster.Watched(c)
		standby := c.Client(store.use)
		cluster.AwaitSilence(t, r, cluster.Quiet)
		store.aroundPut = func(put func()) {
			w = c.Writer(c.Client(func(cfg *btrlog.Config) { cfg.Opener = "rival" }), "orders")
			put()
		}
		_, err := standby.OpenWriter(t.Context(), "orders", btrlog.WriterOptions{IfSilentFor: 1})
		if !errors.Is(err, btrlog.ErrWriterActive) || !strings.Contains(err.Error(), "rival") {
			t.Fatalf("open after a lost race: %v", err)
		}
		cluster.Fill(t, w, 1)
	})
}

// An opener hangs after it has acquired its epoch. It holds off a standby, but not forever.
func TestSilenceOfAnOpenInProgress(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c, store := cluster.New(t, "n1", "n2", "n3"), new(hookedStore)
		_, r := cluster.Watched(c)
		opener, standby := c.Client(store.use), c.Client()
		c.Create(standby, "new", btrlog.LogOptions{})
		cluster.AwaitSilence(t, r, 2*cluster.Quiet)
		for _, name := range []string{"orders", "new"} {
			began := time.Now() // before the epoch exists, so that no stall of this test shortens the wait
			store.aroundPut = func(put func()) {
				put()
				wait.For(t, "the standby takes over", func() bool {
					_, err := standby.OpenWriter(t.Context(), name,
						btrlog.WriterOptions{IfSilentFor: 2 * cluster.Quiet})
					return err == nil
				})
				if took := time.Since(began); took < cluster.Quiet {
					t.Errorf("log %s was taken from its opener after %v", name, took)
				}
			}
			_, err := opener.OpenWriter(t.Context(), name, btrlog.WriterOptions{})
			if !errors.Is(err, btrlog.ErrFenced) {
				t.Fatalf("the hung open of log %s: %v", name, err)
			}
		}
	})
}

// The writer loses one node after another, because it cannot read their new addresses.
func TestSilenceOfAWriterWithAMinority(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c, store := cluster.New(t, "n1", "n2", "n3"), new(hookedStore)
		_, r := cluster.Watched(c)
		w := c.Writer(c.Client(store.use), "orders")
		store.unreadable.Store(true)
		c.Configure = func(cfg *node.Config) { cfg.Listen = "127.0.0.21:0" }
		silent := func() bool { w.Heartbeat(); return cluster.SilenceOf(t, r) >= cluster.Quiet }
		c.Stop("n1")
		c.Start("n1")
		cluster.BreaksSilence(t, r, w.Heartbeat)
		c.Stop("n2")
		wait.For(t, "the writer is silent while n2 is down", silent)
		c.Start("n2")
		wait.For(t, "the writer is silent while all nodes are up", silent)
	})
}

// stall stops a shard's thread after its next batch, for as long as it is locked.
type stall struct {
	slowlock.Mutex
	waiting atomic.Bool
}

func (s *stall) Batch(int, int, int, time.Duration) {
	s.waiting.Store(true)
	s.Lock()
	defer s.Unlock()
	s.waiting.Store(false)
}

func TestSilenceExcludesStallsOfNodes(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c, stalls := cluster.New(t), map[string]*stall{"n1": {}, "n2": {}, "n3": {}}
		c.Configure = func(cfg *node.Config) { cfg.Observer = stalls[string(cfg.ID)] }
		for name := range stalls {
			c.Start(name)
		}
		w, r := cluster.Watched(c)
		hang := func(name string) (resume func()) {
			stalls[name].Lock()
			resume = sync.OnceFunc(stalls[name].Unlock)
			t.Cleanup(resume)
			wait.For(t, "the node hangs", func() bool {
				ctx, cancel := context.WithTimeout(t.Context(), cluster.Quiet)
				defer cancel()
				_, _ = r.Tail(ctx) // a read makes a batch, and does not count as activity
				return stalls[name].waiting.Load()
			})
			return resume
		}
		hang("n1")
		var heard time.Time
		cluster.BreaksSilence(t, r, w.Heartbeat)
		wait.For(t, "a query does not wait for the hung node", func() bool {
			heard = time.Now()
			w.Heartbeat()
			return cluster.SilenceOf(t, r) < cluster.Quiet/4 && time.Since(heard) < cluster.Quiet
		})
		resume2, resume3 := hang("n2"), hang("n3")
		began := time.Now()
		if _, err := r.WriterSilence(t.Context()); !errors.Is(err, btrlog.ErrUnavailable) {
			t.Fatalf("while all nodes hang: %v", err)
		}
		stalled := time.Since(began)
		resume2()
		resume3()
		if d := cluster.SilenceOf(t, r); d > time.Since(heard)-stalled/2 {
			t.Fatalf("silent for %v of %v, although the nodes hung for %v", d, time.Since(heard), stalled)
		}
	})
}
