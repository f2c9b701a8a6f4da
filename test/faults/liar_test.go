package faults_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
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
func falsify(c *cluster.Cluster, name string, change func(state []byte)) {
	c.T.Helper()
	c.Stop(name)
	s, _, err := lst.Open(filepath.Join(c.Dirs[name], "shard-0"), lst.Options{Existing: true, SegmentBytes: 2 << 20})
	if err != nil {
		c.T.Fatal(err)
	}
	var b lst.Batch
	s.View().KVs([]byte("s"), func(key, value []byte) bool {
		state := append([]byte(nil), value...)
		change(state)
		b.Put(append([]byte(nil), key...), state)
		return true
	})
	if b.Len() != 1 {
		c.T.Fatalf("node %s has %d state values, want 1", name, b.Len())
	}
	if _, err := s.Commit(&b, lst.Forced); errors.Join(err, s.Close()) != nil {
		c.T.Fatalf("the state value is not written: %v", err)
	}
	c.Start(name)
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
			c := cluster.New(t)
			c.Configure = func(cfg *node.Config) { cfg.Shards = 1 }
			for _, n := range []string{"n1", "n2", "n3", "n4"} {
				c.Start(n)
			}
			client := c.Client()
			c.Create(client, "orders", btrlog.LogOptions{Nodes: []string{"n1", "n2", "n3"}})
			w := c.Writer(client, "orders")
			cluster.Fill(t, w, 50)
			wait.For(t, "n1 has the records", func() bool { return c.Holds("n1", 50) })
			falsify(c, "n1", lie)
			last := cluster.Fill(t, w, 50)
			// A record that only the liar and one other node have acknowledged may be lost.
			honestNodesCatchUp := func() {
				wait.For(t, "the honest nodes have the records", func() bool {
					return c.Holds("n2", last) && c.Holds("n3", last) && len(missing(c, "n2", "n3")) == 0
				})
			}
			honestNodesCatchUp()

			other := c.Client()
			r := c.Reader(other, "orders")
			if tail, err := r.Tail(cluster.Patient(t)); tail != last || err != nil {
				t.Errorf("a reader finds tail %d, want %d: %v", tail, last, err)
			}
			if _, err := r.Read(cluster.Patient(t), last+1, nil); !errors.Is(err, btrlog.ErrNotFound) {
				t.Errorf("a read beyond the end: %v", err)
			}
			for _, o := range []btrlog.WriterOptions{{}, {Replace: map[string]string{"n2": "n4"}}} {
				next, err := other.OpenWriter(cluster.Patient(t), "orders", o)
				if err != nil {
					t.Fatal(err)
				}
				if got := next.Info().Recovered; got != last {
					t.Fatalf("the open finds tail %d, want %d", got, last)
				}
				last = cluster.Fill(t, next, 10)
				if o.Replace == nil { // another open follows
					honestNodesCatchUp()
				}
				if err := next.Close(cluster.Patient(t)); err != nil {
					t.Fatal(err)
				}
			}
			cluster.Check(t, r, 1, last)
			if err := other.Delete(cluster.Patient(t), "orders"); err != nil {
				t.Error(err)
			}
		})
	}
}

// missing lists the holes that the nodes have in their logs.
func missing(c *cluster.Cluster, names ...string) (holes []string) {
	for _, name := range names {
		for _, s := range c.Nodes[name].Status().Detail {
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
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client()
	info := c.Create(client, "orders", btrlog.LogOptions{})
	key := fmt.Sprintf("arch/%016x/%016x/%016x-%016x-c-%032x", uint64(info.ID), 1, 1, 100_000, 7)
	if _, err := c.Store.Put(t.Context(), key, make([]byte, 20_000), nil, objstore.IfAbsent()); err != nil {
		t.Fatal(err)
	}
	w := c.Writer(client, "orders")
	last := cluster.Fill(t, w, 50)
	// Close waits only for a quorum, and a node without records never looks at the archive.
	for name := range c.Nodes {
		wait.For(t, name+" has all records", func() bool { return committed(c, name, "orders") >= last })
	}
	if err := w.Close(cluster.Patient(t)); err != nil {
		t.Fatal(err)
	}
	for name := range c.Nodes {
		wait.For(t, name+" knows that the segment is archived", func() bool { return c.ArchivedThrough(name) > 0 })
		if got := c.ArchivedThrough(name); got > last {
			t.Errorf("node %s takes the log as archived through %d, but it ends at %d", name, got, last)
		}
	}
	if got := c.Writer(client, "orders").Info().Recovered; got != last {
		t.Errorf("the next open finds tail %d, want %d", got, last)
	}
	cluster.Check(t, c.Reader(c.Client(), "orders"), 1, last)
}
