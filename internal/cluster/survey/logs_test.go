package survey

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/index"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/memory"
)

// large is a cluster of the nodes a and b, with so many tombstones that a survey may do without a
// listing. Each log has one node.
type large struct {
	t       *testing.T
	catalog *meta.Catalog
	answers Answers
	now     time.Time
}

func (c *large) must(_ any, err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func newLarge(t *testing.T) *large {
	store, ctx := memory.New(memory.Options{}), t.Context()
	c := &large{t: t, answers: Answers{}, now: time.Now()}
	var err error
	c.catalog, err = meta.New(store, meta.Config{Now: time.Now, Random: rand.Uint64,
		Sleep: func(context.Context, time.Duration) error { return nil }})
	c.must(nil, err)
	c.must(c.catalog.Cluster(ctx))
	c.register("a", 1)
	c.register("b", 2)
	c.must(c.catalog.Create(ctx, "gone", meta.DefaultOptions()))
	c.must(nil, c.catalog.Delete(ctx, "gone", meta.Owner{}))
	tombstone, _, err := objstore.ReadAll(ctx, store, "logs/gone.json", 1<<20)
	c.must(nil, err)
	for i := range alwaysListed {
		c.must(store.Put(ctx, fmt.Sprintf("logs/gone%d.json", i), tombstone, nil, objstore.Always()))
	}
	c.open("old", "a", 1)
	stored := index.New(c.catalog, "")
	c.must(Take(ctx, c.config(stored)))
	c.must(nil, stored.Store(ctx))
	return c
}

func (c *large) register(id protocol.NodeID, disk protocol.Incarnation) {
	r := meta.NodeRecord{ID: id, Incarnation: disk, UDP: "127.0.0.1:1", Shards: 1, Start: "start"}
	c.must(c.catalog.RegisterNode(c.t.Context(), meta.Registration{Node: r}))
	c.answers[id] = &Answer{Logs: map[protocol.LogID]Copy{}}
}

// open opens a log on one node, and creates it if necessary.
func (c *large) open(name string, node protocol.NodeID, disk protocol.Incarnation) protocol.LogID {
	ctx := c.t.Context()
	o := meta.DefaultOptions()
	o.N, o.Qw = 1, 1
	_, _ = c.catalog.Create(ctx, name, o) // or it exists
	l, err := c.catalog.RaiseEpoch(ctx, name, meta.Raise{Nonce: c.catalog.Nonce()})
	c.must(nil, err)
	e, _, err := c.catalog.PutEnsemble(ctx, protocol.Ensemble{{Node: node, Incarnation: disk}})
	c.must(nil, err)
	c.must(c.catalog.Install(ctx, name, meta.Install{Owner: l.Record.Owner(), Ensemble: e, Start: 1}))
	c.answers[node].Logs[l.Record.ID] = Copy{Name: name, Activated: l.Record.Epoch, Promised: l.Record.Epoch}
	return l.Record.ID
}

func (c *large) config(x *index.Index) Config {
	return Config{Catalog: c.catalog, Index: x, Timeout: time.Minute, ListedWithin: time.Hour,
		Now:   func() time.Time { return c.now },
		Sleep: func(context.Context, time.Duration) error { return nil },
		Ask:   func(context.Context, []meta.NodeRecord) (Answers, error) { return c.answers, nil }}
}

func TestASurveyWithoutAListingIsNoBetterThanTheTruth(t *testing.T) {
	for name, c := range map[string]struct {
		change     func(c *large)
		logs, down int
		listed     bool
	}{
		"a new log": {logs: 2, change: func(c *large) { c.open("new", "b", 2) }},
		"a deleted log": {change: func(c *large) {
			c.must(nil, c.catalog.Delete(c.t.Context(), "old", meta.Owner{}))
			clear(c.answers["a"].Logs)
		}},
		"a move to a node that is full": {logs: 1, down: 1, change: func(c *large) {
			id := c.open("old", "b", 2)
			moved := c.answers["b"].Logs[id]
			moved.Full = true
			c.answers["b"].Logs[id] = moved
		}},
		"a first open that is stuck": {logs: 2, change: func(c *large) {
			c.answers["b"].Logs[c.open("new", "b", 2)] = Copy{Promised: 1, FencedFor: OpenGrace}
		}},
		"a new log whose only node is down": {logs: 2, down: 1, listed: true, change: func(c *large) {
			c.open("new", "b", 2)
			delete(c.answers, "b")
		}},
		"a new log whose only disk was replaced": {logs: 2, down: 1, listed: true, change: func(c *large) {
			c.open("new", "b", 2)
			c.register("b", 3)
		}},
		"a new log on a shard that hangs": {logs: 2, down: 1, listed: true, change: func(c *large) {
			c.open("new", "b", 2)
			c.answers["b"] = &Answer{Incomplete: true}
		}},
		"an old index": {logs: 1, listed: true, change: func(c *large) { c.now = c.now.Add(2 * time.Hour) }},
	} {
		t.Run(name, func(t *testing.T) {
			cluster := newLarge(t)
			c.change(cluster)
			before := cluster.catalog.Requests().Reads
			s, err := Take(t.Context(), cluster.config(nil))
			cluster.must(nil, err)
			reads := cluster.catalog.Requests().Reads - before
			if down := s.Health().Count(health.LogDown); len(s.Logs) != c.logs || down != c.down {
				t.Errorf("%d logs, %d of them down; want %d and %d", len(s.Logs), down, c.logs, c.down)
			}
			if s.ListedAt.IsZero() != c.listed || reads > 10 {
				t.Errorf("listed at %v, with %d reads", s.ListedAt, reads)
			}
		})
	}
}
