package transport

import (
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
)

// onShards returns logs that share one shard on each of three nodes.
func (r *rig) onShards(count int, grants *[]*claimant) []*claimant {
	logs := r.claimants(count, 8192, grants, &Node{}, &Node{}, &Node{})
	for node := range 3 {
		shard := new(lane)
		for _, l := range logs {
			l.peers[node].lastLane = shard
			l.peers[node].noteCredit(testNow, 0)
		}
	}
	return logs
}

func TestOnlyAQuorumOfCrowdedShardsLimitsALog(t *testing.T) {
	logs := newRig(t).onShards(2, nil)
	logs[0].set(128 << 10)
	logs[0].peers[0].noteCredit(testNow, 64<<10)
	if turn := logs[1].Turn(); turn != 0 {
		t.Errorf("one crowded shard of three limits a log to turns of %d bytes", turn)
	}
	logs[0].peers[1].noteCredit(testNow, 128<<10)
	if logs[1].Turn() == 0 || logs[1].HasCredit(8192) {
		t.Error("another log has used the credit of two shards, and this one may go on")
	}
	logs[0].commit(protocol.Millisecond)
	if !logs[1].HasCredit(8192) {
		t.Error("the credit has not come back with the commit")
	}
}

func TestLogsTakeTurnsWithinTheCredit(t *testing.T) {
	r := newRig(t)
	r.cfg.Timeout = 10 * time.Second
	var grants []*claimant
	logs := r.onShards(5, &grants)
	for _, p := range logs[0].peers {
		p.noteCredit(testNow, 20<<10)
	}
	for _, l := range logs {
		l.Await(l)
	}
	if logs[0].HasCredit(1) {
		t.Error("a log may overtake those that wait")
	}
	serve := func(at protocol.Time, want int) {
		t.Helper()
		r.serveQueue(at, nil)
		if len(grants) != want || grants[want-1] != logs[want-1] {
			t.Fatalf("%d logs have had their turn, want the first %d", len(grants), want)
		}
	}
	serve(testNow, 2)
	logs[0].commit(protocol.Millisecond)
	serve(testNow, 3)
	serve(testNow+queueStall, 3)
	if !logs[4].TurnIsComing(testNow) || logs[4].TurnIsComing(testNow+protocol.Time(r.cfg.Timeout)) {
		t.Error("a log's turn must be coming only while the shards answer")
	}
	serve(testNow+crowdedPatience, 4) // the others may never commit
}

// Logs on other nodes keep the queue moving, while the first waits for logs that never commit.
func TestTheFirstLogInTheQueueIsNotStarved(t *testing.T) {
	r := newRig(t)
	var grants []*claimant
	stuck := r.claimants(2, 8192, &grants, &Node{}, &Node{}, &Node{})
	stuck[0].set(fullBudget)
	stuck[1].Await(stuck[1])
	other := r.claimants(1, 8192, &grants, &Node{}, &Node{}, &Node{})[0]
	for step := range protocol.Time(5) {
		other.Await(other)
		r.serveQueue(testNow+step*queueStall/4, nil)
	}
	if stuck[1].own == 0 {
		t.Error("the first log still waits")
	}
}

func TestTheBudgetGrowsOnlyWithItsUse(t *testing.T) {
	node := &Node{}
	logs := newRig(t).claimants(2, 8192, nil, node, &Node{}, &Node{})
	for range 1000 {
		logs[0].set(8192)
		logs[0].commit(protocol.Millisecond)
	}
	logs[0].set(8192)
	logs[1].atOnce = false
	logs[1].fill()
	if logs[1].own != leastBudget/2 {
		t.Errorf("after small commits alone, a log may send %d bytes at once, want %d", logs[1].own, leastBudget/2)
	}
}
