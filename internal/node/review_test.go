package node

import (
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst"
)

// install records a new epoch of the log "orders", with a single node as its ensemble.
func install(t *testing.T, n *Node, member protocol.Member, start protocol.LSN) {
	t.Helper()
	raised, err := n.catalog.RaiseEpoch(t.Context(), "orders", meta.Raise{Nonce: n.catalog.Nonce(), Opener: "test"})
	if err != nil {
		t.Fatal(err)
	}
	id, _, err := n.catalog.PutEnsemble(t.Context(), protocol.Ensemble{member})
	if err == nil {
		_, err = n.catalog.Install(t.Context(), "orders",
			meta.Install{Owner: raised.Record.Owner(), Ensemble: id, Start: start})
	}
	if err != nil {
		t.Fatal(err)
	}
}

// streamsAt counts the streams in the stores of a node.
func streamsAt(n *Node) (count int) {
	for _, t := range n.threads {
		t.core.View().Streams(nil, func(lst.StreamID) bool { count++; return true })
	}
	return count
}

// A node drops a log that has moved, whichever way it finds out. It keeps refusing the old writer,
// even after a restart, and can join the log again (P17).
func TestNodeLeavesALogThatHasMoved(t *testing.T) {
	for name, findOut := range map[string]func(*testing.T, *Node, Config, protocol.LogID) *Node{
		"asked by id": func(_ *testing.T, n *Node, _ Config, id protocol.LogID) *Node { n.ReviewLogs(id); return n },
		"asked":       func(_ *testing.T, n *Node, _ Config, _ protocol.LogID) *Node { n.ReviewLogs(); return n },
		"collecting": func(t *testing.T, n *Node, _ Config, _ protocol.LogID) *Node {
			n.collect(t.Context(), 1)
			return n
		},
		"starting": func(t *testing.T, n *Node, cfg Config, _ protocol.LogID) *Node {
			stopNode(t, n)
			return startNode(t, cfg)
		},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := testConfig(t, "a", newStore())
			cfg.CollectEvery = -1
			n := startNode(t, cfg)
			o := meta.DefaultOptions()
			o.N, o.Qw = 1, 1
			log, err := n.catalog.Create(t.Context(), "orders", o)
			if err != nil {
				t.Fatal(err)
			}
			w, c := newWriter(log.Record.ID), dial(t, n)
			w.set.Name, w.set.Qw, w.set.Peers = "orders", 1, []protocol.Incarnation{c.inc}
			self := protocol.Member{Node: "a", Incarnation: c.inc}
			install(t, n, self, 1)
			c.begin(w)
			c.ack(to(c.inc, w.append(4, 100)), protocol.StatusOK)
			if streamsAt(n) != 1 {
				t.Fatalf("%d streams before the move, want 1", streamsAt(n))
			}

			install(t, n, protocol.Member{Node: "b", Incarnation: c.inc + 1}, 5)
			n = findOut(t, n, cfg, w.log)
			eventually(t, "the node to drop the log", func() bool {
				_, shard := logAt(n, w.log)
				return shard < 0 && streamsAt(n) == 0
			})
			stopNode(t, n)
			n = startNode(t, cfg)
			c = dial(t, n)
			if l, shard := logAt(n, w.log); shard >= 0 {
				t.Errorf("the status lists the log after a restart: %+v", l)
			}
			_, metrics := httpGet(t, n, "/metrics")
			for line := range strings.Lines(metrics) {
				if strings.Contains(line, `state="active"`) && !strings.HasSuffix(line, " 0\n") {
					t.Errorf("the metrics count the log: %s", line)
				}
			}
			if a := c.ack(to(c.inc, w.append(1, 100)), protocol.StatusFenced); a.Promised != 2 {
				t.Errorf("the old writer is refused with epoch %d, want 2", a.Promised)
			}
			if r := c.call(&protocol.Read{Log: w.log, From: 1, To: 4}).(*protocol.ReadReply); r.Activated != 2 {
				t.Errorf("a reader is told epoch %d, want 2", r.Activated)
			}

			install(t, n, self, 5)
			c.ack(w.activate(c.inc, 3, 5), protocol.StatusOK)
			c.ack(to(c.inc, w.append(1, 100)), protocol.StatusOK)
			if l, _ := logAt(n, w.log); l.Highest != 5 {
				t.Errorf("after joining the log again: %+v", l)
			}
		})
	}
}

func TestWasCutOff(t *testing.T) {
	nodes := []meta.NodeRecord{{Incarnation: 1}, {Incarnation: 2}, {Incarnation: 3}, {Incarnation: 4}}
	living := func(up ...protocol.Incarnation) *protocol.Living {
		d := protocol.NewDetector(10)
		for _, r := range nodes {
			d.Monitor(r.Incarnation, 1)
		}
		for _, inc := range up {
			d.Heard(inc, 100)
		}
		return d.Living(100)
	}
	for _, c := range []struct {
		name        string
		before, now *protocol.Living
		want        bool
	}{
		{"one node restarts", living(1, 2, 3), living(1, 2, 3, 4), false},
		{"still cut off", living(1), living(1), false},
		{"a partition ends", living(1), living(1, 2), true},
	} {
		if got := wasCutOff(nodes, c.before, c.now); got != c.want {
			t.Errorf("%s: wasCutOff is %v", c.name, got)
		}
	}
}
