package btrlog_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/objstore"
)

// Offsets in a log's state value, as a shard stores it.
const (
	stateFlags     = 3
	statePromised  = 4
	stateActivated = 12
	stateWatermark = 28
	stateArchived  = 36
)

// falsify restarts a node with a changed state value for its only log. The node then lies in every
// reply about that log, and is otherwise a real node.
func (c *cluster) falsify(name string, change func(state []byte)) {
	c.t.Helper()
	c.stop(name)
	s, _, err := lst.Open(filepath.Join(c.dirs[name], "shard-0"), lst.Options{Existing: true, SegmentBytes: 2 << 20})
	if err != nil {
		c.t.Fatal(err)
	}
	var b lst.Batch
	s.View().KVs([]byte("s"), func(key, value []byte) bool {
		state := append([]byte(nil), value...)
		change(state)
		b.Put(append([]byte(nil), key...), state)
		return true
	})
	if b.Len() != 1 {
		c.t.Fatalf("node %s has %d state values, want 1", name, b.Len())
	}
	if _, err := s.Commit(&b, lst.Forced); errors.Join(err, s.Close()) != nil {
		c.t.Fatalf("the state value is not written: %v", err)
	}
	c.start(name)
}

func sets(value uint64, offsets ...int) func([]byte) {
	return func(state []byte) {
		for _, at := range offsets {
			binary.LittleEndian.PutUint64(state[at:], value)
		}
	}
}

// Whatever one node claims, the writer goes on, readers and the next open find the true end of the
// log, and the log can be moved and deleted (LY1).
func TestOneLyingNode(t *testing.T) {
	t.Parallel()
	for name, lie := range map[string]func([]byte){
		"deleted":   func(state []byte) { state[stateFlags] |= 1 },
		"promise":   sets(math.MaxUint64, statePromised),
		"epoch":     sets(math.MaxUint64, statePromised, stateActivated),
		"watermark": sets(1e9, stateWatermark),
		"last LSN":  sets(math.MaxInt64, stateWatermark),
		"archived":  sets(1e9, stateArchived),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t)
			c.config = func(cfg *node.Config) { cfg.Shards = 1 }
			for _, n := range []string{"n1", "n2", "n3", "n4"} {
				c.start(n)
			}
			client := c.client()
			c.create(client, "orders", btrlog.LogOptions{Nodes: []string{"n1", "n2", "n3"}})
			w := c.writer(client, "orders")
			fill(t, w, 50)
			eventually(t, "n1 has the records", func() bool { return c.holds("n1", 50) })
			c.falsify("n1", lie)
			last := fill(t, w, 50)
			// A record that only the liar and one other node have acknowledged may be lost.
			honestNodesCatchUp := func() {
				eventually(t, "the honest nodes have the records", func() bool {
					return c.holds("n2", last) && c.holds("n3", last) && len(c.missing("n2", "n3")) == 0
				})
			}
			honestNodesCatchUp()

			other := c.client()
			r := c.reader(other, "orders")
			if tail, err := r.Tail(patient(t)); tail != last || err != nil {
				t.Errorf("a reader finds tail %d, want %d: %v", tail, last, err)
			}
			if _, err := r.Read(patient(t), last+1, nil); !errors.Is(err, btrlog.ErrNotFound) {
				t.Errorf("a read beyond the end: %v", err)
			}
			for _, o := range []btrlog.WriterOptions{{}, {Replace: map[string]string{"n2": "n4"}}} {
				next, err := other.OpenWriter(patient(t), "orders", o)
				if err != nil {
					t.Fatal(err)
				}
				if got := next.Info().Recovered; got != last {
					t.Fatalf("the open finds tail %d, want %d", got, last)
				}
				last = fill(t, next, 10)
				if o.Replace == nil { // another open follows
					honestNodesCatchUp()
				}
				if err := next.Close(patient(t)); err != nil {
					t.Fatal(err)
				}
			}
			check(t, r, 1, last)
			if err := other.Delete(patient(t), "orders"); err != nil {
				t.Error(err)
			}
		})
	}
}

// missing lists the holes that the nodes have in their logs.
func (c *cluster) missing(names ...string) (holes []string) {
	for _, name := range names {
		for _, s := range c.nodes[name].Status().Detail {
			for _, l := range s.Logs {
				for _, m := range l.Missing {
					holes = append(holes, fmt.Sprint(name, m))
				}
			}
		}
	}
	return holes
}

// Junk under the name of a long segment is not taken for the log's records (LY11).
func TestPlantedObject(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "n1", "n2", "n3")
	client := c.client()
	info := c.create(client, "orders", btrlog.LogOptions{})
	key := fmt.Sprintf("arch/%016x/%016x/%016x-%016x-c-%032x", uint64(info.ID), 1, 1, 100_000, 7)
	if _, err := c.store.Put(t.Context(), key, make([]byte, 20_000), nil, objstore.IfAbsent()); err != nil {
		t.Fatal(err)
	}
	w := c.writer(client, "orders")
	last := fill(t, w, 50)
	// Close waits only for a quorum, and a node without records never looks at the archive.
	for name := range c.nodes {
		eventually(t, name+" has all records", func() bool { return c.committed(name, "orders") >= last })
	}
	if err := w.Close(patient(t)); err != nil {
		t.Fatal(err)
	}
	for name := range c.nodes {
		eventually(t, name+" knows that the segment is archived", func() bool { return c.archivedThrough(name) > 0 })
		if got := c.archivedThrough(name); got > last {
			t.Errorf("node %s takes the log as archived through %d, but it ends at %d", name, got, last)
		}
	}
	if got := c.writer(client, "orders").Info().Recovered; got != last {
		t.Errorf("the next open finds tail %d, want %d", got, last)
	}
	check(t, c.reader(c.client(), "orders"), 1, last)
}
