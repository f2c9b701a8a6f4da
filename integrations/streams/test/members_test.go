package test

import (
	"context"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/order"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore/faulty"
)

// failedJoin returns a group whose join of a and b has failed at the hold of b. If the joiner is
// cut off, none of its later writes reaches the store either.
func failedJoin(t *testing.T, cutOff bool) (client *btrlog.Client, g *order.Group, released func() bool) {
	t.Parallel()
	c := cluster.NewPlain(t, cluster.OneShard, cluster.Three...)
	ctx := cluster.Patient(t)
	client = c.Client()
	g = must(order.Create(ctx, client, "group", btrlog.LogOptions{}))(t)
	add(t, client, "a", "a1", "a2")
	add(t, client, "b", "b1")
	store := faulty.New(c.Store, faulty.Config{})
	store.Add(faulty.Rule{Ops: faulty.PutIfMatch, Prefix: "logs/b", Fault: faulty.Denied})
	if cutOff {
		store.Add(faulty.Rule{Ops: faulty.PutIfMatch, Prefix: "logs/a", Fault: faulty.Denied, Skip: 1})
	}
	joiner := must(order.Open(ctx, c.Client(func(cfg *btrlog.Config) { cfg.Store = store }), "group"))(t)
	fails(t, joiner.Join(ctx, "a", "b"), nil)
	released = func() bool { return must(client.Info(ctx, "a"))(t).Holds == nil }
	if got := released(); got == cutOff {
		t.Fatalf("the failed join's hold is released: %v; want that unless the joiner is cut off (%v)", got, cutOff)
	}
	equal(t, len(must(g.Info(ctx))(t).Members), 0)
	return client, g, released
}

// merge runs a merger until the test ends, or calls stop.
func merge(t *testing.T, g *order.Group) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- g.Merge(ctx, order.MergeOptions{Logger: cluster.Logger(t)}) }()
	stop = sync.OnceFunc(func() { cancel(); cluster.Must(t, <-ended) })
	t.Cleanup(stop)
	return stop
}

func TestAFailedJoinLeavesNoHold(t *testing.T) {
	ctx := cluster.Patient(t)
	t.Run("refused", func(t *testing.T) {
		client, g, _ := failedJoin(t, false)
		cluster.Must(t, client.Trim(ctx, "a", 2))
		cluster.Must(t, g.Join(ctx, "a", "b", "a"))
		cluster.Must(t, g.Leave(ctx, "a", "b"))
		sameOrder(t, must(read(t, g, order.ReadOptions{}))(t), "1=a2 2=b1")
	})
	t.Run("leave", func(t *testing.T) {
		_, g, released := failedJoin(t, true)
		cluster.Must(t, g.Leave(ctx, "a"))
		if !released() {
			t.Fatal("want Leave to release the hold of the failed join, but it is still there")
		}
	})
	t.Run("delete", func(t *testing.T) {
		_, g, released := failedJoin(t, true)
		cluster.Must(t, g.Delete(ctx))
		if !released() {
			t.Fatal("want Delete to release the hold of the failed join, but it is still there")
		}
	})
	t.Run("again", func(t *testing.T) {
		client, g, _ := failedJoin(t, true)
		cluster.Must(t, g.Join(ctx, "a"))
		equal(t, len(must(client.Info(ctx, "a"))(t).Holds), 1)
	})
	t.Run("merger", func(t *testing.T) {
		_, g, released := failedJoin(t, true)
		merge(t, g)
		wait.For(t, "the release", released)
	})
}

func liveMiB() int {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc >> 20)
}

// Each member's first record is tiny, which says nothing about the size of its backlog. The test
// measures the heap, so it runs alone.
func TestAReadersMemoryDoesNotGrowWithTheMembers(t *testing.T) {
	c := cluster.NewPlain(t, func(cfg *node.Config) { cfg.IdleRelease = 100 * time.Millisecond }, "n1")
	client := c.Client()
	ctx := t.Context()
	alone := btrlog.LogOptions{Replicas: 1}
	g := must(order.Create(ctx, client, "group", alone))(t)
	for _, log := range members {
		c.Create(client, log, alone)
	}
	cluster.Must(t, g.Join(ctx, members...))
	stop := merge(t, g)
	for _, records := range [][]string{{"x"}, slices.Repeat([]string{strings.Repeat("x", 128<<10)}, 128)} {
		for _, log := range members {
			add(t, client, log, records...)
			r := c.Reader(client, log)
			must(g.Place(cluster.Patient(t), r.ID(), must(r.Tail(ctx))(t)))(t)
		}
	}
	stop()
	for _, log := range members {
		add(t, client, log) // from its metadata, a reader now knows the whole backlog
		wait.For(t, "only the archive has the backlog", func() bool {
			r := c.Reader(client, log)
			for _, err := range r.Scan(ctx, 129, 129) {
				cluster.Must(t, err)
			}
			return r.Stats().ColdRecords > 0
		})
	}
	before := liveMiB()
	most := 0
	last := order.Place(0)
	for r, err := range g.Read(ctx, order.ReadOptions{}) {
		if last = must(r.Place, err)(t); last%100 == 0 {
			most = max(most, liveMiB()-before)
		}
	}
	equal(t, last, 8*129)
	if most > 48 {
		t.Errorf("the reader keeps %d MiB", most)
	}
}
