package faults_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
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
	t.Parallel()
	c, store := cluster.New(t, "n1", "n2", "n3"), new(hookedStore)
	w, r := watched(c)
	standby := c.Client(store.use)
	awaitSilence(t, r, quiet)
	store.aroundPut = func(put func()) {
		w = c.Writer(c.Client(func(cfg *btrlog.Config) { cfg.Opener = "rival" }), "orders")
		put()
	}
	_, err := standby.OpenWriter(t.Context(), "orders", btrlog.WriterOptions{IfSilentFor: 1})
	if !errors.Is(err, btrlog.ErrWriterActive) || !strings.Contains(err.Error(), "rival") {
		t.Fatalf("open after a lost race: %v", err)
	}
	cluster.Fill(t, w, 1)
}

// An opener hangs after it has acquired its epoch. It holds off a standby, but not forever.
func TestSilenceOfAnOpenInProgress(t *testing.T) {
	t.Parallel()
	c, store := cluster.New(t, "n1", "n2", "n3"), new(hookedStore)
	_, r := watched(c)
	opener, standby := c.Client(store.use), c.Client()
	c.Create(standby, "new", btrlog.LogOptions{})
	awaitSilence(t, r, 2*quiet)
	for _, name := range []string{"orders", "new"} {
		began := time.Now() // before the epoch exists, so that no stall of this test shortens the wait
		store.aroundPut = func(put func()) {
			put()
			wait.For(t, "the standby takes over", func() bool {
				_, err := standby.OpenWriter(t.Context(), name, btrlog.WriterOptions{IfSilentFor: 2 * quiet})
				return err == nil
			})
			if took := time.Since(began); took < quiet {
				t.Errorf("log %s was taken from its opener after %v", name, took)
			}
		}
		if _, err := opener.OpenWriter(t.Context(), name, btrlog.WriterOptions{}); !errors.Is(err, btrlog.ErrFenced) {
			t.Fatalf("the hung open of log %s: %v", name, err)
		}
	}
}

// The writer loses one node after another, because it cannot read their new addresses.
func TestSilenceOfAWriterWithAMinority(t *testing.T) {
	t.Parallel()
	c, store := cluster.New(t, "n1", "n2", "n3"), new(hookedStore)
	_, r := watched(c)
	w := c.Writer(c.Client(store.use), "orders")
	store.unreadable.Store(true)
	c.Configure = func(cfg *node.Config) { cfg.Listen = "127.0.0.21:0" }
	silent := func() bool { w.Heartbeat(); return silenceOf(t, r) >= quiet }
	c.Stop("n1")
	c.Start("n1")
	breaksSilence(t, r, w.Heartbeat)
	c.Stop("n2")
	wait.For(t, "the writer is silent while n2 is down", silent)
	c.Start("n2")
	wait.For(t, "the writer is silent while all nodes are up", silent)
}

// stall stops a shard's thread after its next batch, for as long as it is locked.
type stall struct {
	sync.Mutex
	waiting atomic.Bool
}

func (s *stall) Batch(int, int, int, time.Duration) {
	s.waiting.Store(true)
	s.Lock()
	defer s.Unlock()
	s.waiting.Store(false)
}

func TestSilenceExcludesStallsOfNodes(t *testing.T) {
	t.Parallel()
	c, stalls := cluster.New(t), map[string]*stall{"n1": {}, "n2": {}, "n3": {}}
	c.Configure = func(cfg *node.Config) { cfg.Observer = stalls[string(cfg.ID)] }
	for name := range stalls {
		c.Start(name)
	}
	w, r := watched(c)
	hang := func(name string) (resume func()) {
		stalls[name].Lock()
		resume = sync.OnceFunc(stalls[name].Unlock)
		t.Cleanup(resume)
		wait.For(t, "the node hangs", func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), quiet)
			defer cancel()
			_, _ = r.Tail(ctx) // a read makes a batch, and does not count as activity
			return stalls[name].waiting.Load()
		})
		return resume
	}
	hang("n1")
	var heard time.Time
	breaksSilence(t, r, w.Heartbeat)
	wait.For(t, "a query does not wait for the hung node", func() bool {
		heard = time.Now()
		w.Heartbeat()
		return silenceOf(t, r) < quiet/4 && time.Since(heard) < quiet
	})
	resume2, resume3 := hang("n2"), hang("n3")
	began := time.Now()
	if _, err := r.WriterSilence(t.Context()); !errors.Is(err, btrlog.ErrUnavailable) {
		t.Fatalf("while all nodes hang: %v", err)
	}
	stalled := time.Since(began)
	resume2()
	resume3()
	if d := silenceOf(t, r); d > time.Since(heard)-stalled/2 {
		t.Fatalf("silent for %v of %v, although the nodes hung for %v", d, time.Since(heard), stalled)
	}
}

// A node of release 0.1.0 replies to the query with status 404.
func TestSilenceNeedsUpgradedNodes(t *testing.T) {
	t.Parallel()
	c := cluster.NewPlain(t, nil, "n1", "n2", "n3") // old nodes have no TLS
	watched(c)
	for _, name := range []string{"n1", "n2"} {
		silenceOf(t, c.Reader(c.Client(), "orders")) // one old node does no harm
		c.Stop(name)
		l, err := net.Listen("tcp", c.Address(name))
		if err != nil {
			t.Fatal(err)
		}
		old := &http.Server{Handler: http.NotFoundHandler(), Protocols: new(http.Protocols)}
		old.Protocols.SetUnencryptedHTTP2(true)
		go old.Serve(l)
		t.Cleanup(func() { old.Close() })
	}
	_, err := c.Client().OpenWriter(t.Context(), "orders", btrlog.WriterOptions{IfSilentFor: 1})
	var e *btrlog.Error
	if !errors.As(err, &e) || e.Retryable || len(e.Incompatible) != 2 || !strings.Contains(err.Error(), "upgrade") {
		t.Fatalf("open on old nodes: %v", err)
	}
}
