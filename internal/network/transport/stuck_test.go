package transport

import (
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
)

// twoShards returns logs on three nodes with two shards each. The first half are on one shard.
func (r *rig) twoShards(count int, grants *[]*claimant) (first, second []*claimant) {
	logs := r.claimants(count, 32<<10, grants, &Node{}, &Node{}, &Node{})
	for node := range 3 {
		shards := [2]*lane{{}, {}}
		for i, l := range logs {
			l.peers[node].lastLane = shards[2*i/count]
		}
	}
	return logs[:count/2], logs[count/2:]
}

// step is what a writer does after each event.
func (c *claimant) step(now protocol.Time) {
	for _, p := range c.peers {
		p.NoteWait(now)
	}
}

// stored is an ack of every node.
func (c *claimant) stored(now protocol.Time) {
	for _, p := range c.peers {
		p.noteStored(now)
	}
}

func TestAHungShardLeavesTheBudgetToTheOthers(t *testing.T) {
	r := newRig(t)
	var grants []*claimant
	hung, sound := r.twoShards(4, &grants)
	hung[0].fill()
	hung[0].step(testNow)
	for _, l := range []*claimant{sound[0], hung[1]} {
		if l.HasRoom(0, 32<<10, false) {
			t.Fatal("a full window that is not stuck yet leaves room")
		}
		l.Await(l)
	}

	hung[0].step(testNow + shardStuckAfter + 1)
	sound[1].stored(testNow + shardStuckAfter + 1)
	hung[0].step(testNow + shardStuckAfter + 1)
	r.serveQueue(testNow+shardStuckAfter+1, nil)
	if len(grants) != 1 || grants[0] != sound[0] {
		t.Errorf("%d logs have left the queue, want only that of the sound shard", len(grants))
	}
	sound[0].set(0)
	sound[1].fill()
	if sound[1].own != fullBudget {
		t.Errorf("a log of the sound shard has %d bytes in flight, want the budget", sound[1].own)
	}
	sound[1].set(0)
	if hung[1].HasRoom(0, 32<<10, false) {
		t.Error("another log of the hung shard gets a new budget, so an outage would fill every window")
	}

	later := testNow + 2*shardStuckAfter
	hung[0].stored(later)
	hung[0].step(later)
	if sound[0].HasRoom(0, 32<<10, false) {
		t.Error("the shard works again, and its backlog does not count")
	}
}

func TestTheShardsOfADeadNodeShareOneBudget(t *testing.T) {
	first, second := newRig(t).twoShards(4, nil)
	first[0].fill()
	first[0].step(testNow)
	for _, waited := range []protocol.Time{shardStuckAfter + 1, logStuckAfter + 1} {
		first[0].step(testNow + waited)
		if second[0].HasRoom(0, 32<<10, false) {
			t.Errorf("after %v ns of an outage, the second shard has a budget of its own", waited)
		}
	}
}

func TestALogThatAloneGetsNoAcksLeavesTheBudgetToItsShard(t *testing.T) {
	logs, _ := newRig(t).twoShards(4, nil)
	logs[0].fill()
	logs[0].step(testNow)
	for _, waited := range []protocol.Time{2 * slowCommit, logStuckAfter + 1} {
		logs[1].stored(testNow + waited)
		logs[0].step(testNow + waited)
		if room := logs[1].HasRoom(0, 32<<10, false); room != (waited > logStuckAfter) {
			t.Errorf("beside a log that has waited for %v ns, HasRoom is %v", waited, room)
		}
	}
	logs[0].set(0)
	if b := &logs[0].peers[0].Node.budget; b.stuck.load.Load() != 0 || b.stuck.logs.Load() != 0 {
		t.Errorf("the log has ended, and %d bytes are still stuck", b.stuck.load.Load())
	}
}
