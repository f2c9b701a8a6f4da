package node

import (
	"net/http"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A node that answers at the address of another one lives, and the other one is looked for: two
// nodes that came back at each other's address are not down, and no snapshot of their logs is due.
func TestHeartbeatFromAnotherAddress(t *testing.T) {
	c := startNode(t, testConfig(t, "c", newStore()))
	asker := &Node{cfg: Config{ID: "a", PeerTimeout: waitFor}, cluster: c.cluster, base: c.base, dir: c.dir}
	asker.rollback = newRollbackGuard(asker)
	w := &asker.watcher
	w.client, w.detector = &http.Client{}, protocol.NewDetector(protocol.Millisecond)
	w.asked, w.beats = map[protocol.NodeID]bool{}, map[protocol.NodeID]beat{}
	b := meta.NodeRecord{ID: "b", Incarnation: 7, HTTP: c.advertise}
	if got := asker.heartbeat(t.Context(), w.client, &b); got.inc != c.Incarnation() || got.problem == "" {
		t.Errorf("at the address of b, where c is, answers %v: %q", got.inc, got.problem)
	}
	asker.askPeer(t.Context(), b)
	living := w.detector.Living(asker.now())
	if _, known := living.Down(c.Incarnation()); !known {
		t.Error("the sign of life of c does not count")
	}
	if _, known := living.Down(7); known {
		t.Error("the answer of c counts for b")
	}
	if !w.stale {
		t.Error("the list of nodes is not read again")
	}
	asker.cluster++
	if asker.heartbeat(t.Context(), w.client, &b).inc != 0 {
		t.Error("a node of another cluster gives a sign of life")
	}
}

// The healer may ask before the watcher has run again. It would then count a failure for each node.
func TestANodeThatWasSuspendedDoesNotFindTheOthersSilent(t *testing.T) {
	const peer, suspended = 7, time.Hour
	n := &Node{cfg: Config{PeerInterval: time.Second, PeerTimeout: 5 * time.Second}, base: time.Now(),
		dir: startNode(t, testConfig(t, "a", newStore())).dir}
	n.watcher.detector = protocol.NewDetector(protocol.Time(n.cfg.PeerTimeout))
	n.watcher.round = n.now()
	n.watcher.detector.Heard(peer, n.watcher.round)

	n.base = n.base.Add(-suspended)
	if silence, _ := n.Silence(peer); silence != n.cfg.PeerInterval {
		t.Errorf("after a suspension, the peer has been silent for %v", silence)
	}

	n.cfg.PeerInterval = suspended // so that a busy machine is no stall
	n.watcher.round = n.now()
	if silence, _ := n.Silence(peer); silence < suspended {
		t.Errorf("after an hour of heartbeats without a reply, the peer has been silent for %v", silence)
	}
}
