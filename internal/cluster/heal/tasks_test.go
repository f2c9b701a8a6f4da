package heal

import (
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A move has failed once, and then its new node misses one heartbeat.
func TestLogIsNotParkedAfterItsNewNodeReturns(t *testing.T) {
	l := &leader{Healer: &Healer{}}
	for i, id := range []protocol.NodeID{"n1", "n2", "n3", "n4"} {
		record := meta.NodeRecord{ID: id, Incarnation: protocol.Incarnation(i + 1), State: meta.Active, Shards: 1}
		l.peers = append(l.peers, Peer{NodeRecord: record, Answers: true})
		l.nodes = append(l.nodes, describe(l.peers[i]))
	}
	l.nodes[0].Condition = placement.Dead
	log := &task{logState: logState{name: "orders", id: 7, goal: placement.Goal{N: 3, Qw: 2}}, failures: 1}
	log.Qw = 2
	log.Ensemble = protocol.Ensemble{l.nodes[0].Member, l.nodes[1].Member, l.nodes[2].Member}
	log.tried, _, _ = l.target(log)

	l.nodes[3].Condition = placement.Away
	l.reconsider(log)
	if !log.parked {
		t.Fatalf("the log has nowhere to go, but is not parked: %+v", log)
	}
	l.nodes[3].Condition = placement.Up
	l.reconsider(log)
	if pause := time.Until(log.retryAt); pause > lastRetry {
		t.Errorf("n4 is back, but the log waits for %v: %s", pause, log.why)
	}
}
