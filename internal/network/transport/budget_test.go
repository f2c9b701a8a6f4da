package transport

import (
	"slices"
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
)

// claimant is a log that appends records of one size whenever it may.
type claimant struct {
	*Endpoint
	peers     []*Peer
	own, size int
	atOnce    bool
	grants    *[]*claimant
}

func (r *rig) claimants(count, size int, grants *[]*claimant, nodes ...*Node) (logs []*claimant) {
	for i := range count {
		c := &claimant{Endpoint: r.NewEndpoint(protocol.LogID(i+1), &sender{t: r.t}), size: size, grants: grants}
		c.atOnce = true
		for _, n := range nodes {
			c.peers = append(c.peers, &Peer{Node: n, endpoint: c.Endpoint})
		}
		c.SetQuorum(c.peers, 2)
		logs = append(logs, c)
	}
	return logs
}

func (c *claimant) set(own int) {
	c.own = own
	for _, p := range c.peers {
		p.Charge(own)
	}
}

// fill appends until there is no room or a window of 16 MiB is full.
func (c *claimant) fill() {
	for c.own < 16<<20 && c.HasRoom(c.own, c.size, c.atOnce) {
		c.set(c.own + c.size)
	}
}

func (c *claimant) commit(took protocol.Time) {
	for _, p := range c.peers {
		p.Committed(c.transport.Now(), c.own, took)
	}
	c.set(0)
}

func (c *claimant) Grant() {
	c.set(c.size)
	*c.grants = append(*c.grants, c)
}

func TestLogsShareANodesBudgetEqually(t *testing.T) {
	logs := newRig(t).claimants(8, 8192, nil, &Node{}, &Node{}, &Node{})
	logs[0].fill()
	if logs[0].own != 16<<20 {
		t.Fatalf("a lone log has %d bytes in flight, want its window", logs[0].own)
	}
	for range 3 {
		for _, l := range logs {
			l.commit(protocol.Millisecond)
			l.fill()
		}
	}
	for i, l := range logs {
		if l.own != fullBudget/len(logs) {
			t.Errorf("log %d has %d bytes in flight, want %d", i, l.own, fullBudget/len(logs))
		}
	}
}

func TestBudgetFollowsWhatANodeDrains(t *testing.T) {
	node := &Node{}
	logs := newRig(t).claimants(4, 8192, nil, node, &Node{}, &Node{})
	run := func(bytesPerSecond int64) (took protocol.Time) {
		for range 20 {
			for _, l := range logs {
				took = protocol.Time(node.budget.load.Load() * int64(1000*protocol.Millisecond) / bytesPerSecond)
				l.commit(took)
				l.fill()
			}
		}
		return took
	}
	if took := run(1 << 20); took > slowCommit || took < slowCommit/4 {
		t.Errorf("a commit on a slow node takes %v ns, want about %v", took, slowCommit)
	}
	run(200 << 20)
	if node.budget.load.Load() != fullBudget {
		t.Errorf("%d bytes are in flight after the node has recovered", node.budget.load.Load())
	}
	for _, l := range logs {
		l.commit(10 * slowCommit)
	}
	logs[0].fill()
	if logs[0].own != 16<<20 {
		t.Errorf("a lone log has %d bytes in flight after a slow commit, want its window", logs[0].own)
	}
}

func TestLargeAppendsTakeTurns(t *testing.T) {
	r := newRig(t)
	a := &Node{}
	b := &Node{}
	c := &Node{}
	var grants, queued []*claimant
	logs := r.claimants(100, 1<<20, &grants, a, b, c)
	for _, l := range logs {
		l.fill()
		if l.own == 0 {
			l.Await(l)
			queued = append(queued, l)
		}
	}
	if !r.claimants(1, 0, nil, a, b, c)[0].HasRoom(0, 8192, false) {
		t.Error("a quiet log waits for the imports")
	}
	for _, l := range logs {
		r.serveQueue(testNow, nil)
		if load := a.budget.load.Load(); load > 2*fullBudget {
			t.Fatalf("%d bytes are in flight", load)
		}
		l.commit(protocol.Millisecond)
	}
	if len(queued) < 80 || !slices.Equal(grants, queued) {
		t.Errorf("%d logs were queued, and %d were granted, or not in their order", len(queued), len(grants))
	}
}

func TestDeadNodesBlockNoLogWithAQuorum(t *testing.T) {
	r := newRig(t)
	dead := &Node{}
	alsoDead := &Node{}
	alive := &Node{}
	var grants []*claimant
	stuck := r.claimants(20, 1<<20, &grants, dead, alsoDead, alive)
	for _, l := range stuck {
		l.fill()
		l.peers[2].Charge(0)
	}
	l := r.claimants(1, 1<<20, nil, dead, alive, &Node{})[0]
	l.fill()
	if l.own != 16<<20 {
		t.Errorf("a log with a quorum has %d bytes in flight, want its window", l.own)
	}
	for _, l := range stuck[10:] {
		l.Await(l)
	}
	r.serveQueue(testNow, nil)
	before := len(grants)
	r.serveQueue(testNow+queueStall, nil)
	if len(grants) != before+1 {
		t.Errorf("a queue that stands still has granted %d appends, want 1", len(grants)-before)
	}
}

// A hundred clients that each filled a window at once would bury a node before it could tell them.
func TestALoneLogOpensItsWindowStepByStep(t *testing.T) {
	node := &Node{}
	l := newRig(t).claimants(1, 8192, nil, node)[0]
	l.SetQuorum(l.peers, 1)
	l.atOnce = false
	var flights []int
	for range 8 {
		l.fill()
		flights = append(flights, l.own>>10)
		l.commit(10 * slowCommit) // a distant node must not keep the window small
	}
	if want := []int{64, 128, 256, 512, 1024, 2048, 4096, 8192}; !slices.Equal(flights, want) {
		t.Errorf("KiB in flight: %v, want %v", flights, want)
	}
	l.fill()
	if l.own != 16<<20 {
		t.Errorf("in the end, %d bytes are in flight, want the window", l.own)
	}
	l.commit(protocol.Millisecond)
	node.budget.usedAt.Add(-int64(30 * unusedFor))
	l.fill()
	if l.own != leastBudget {
		t.Errorf("after a pause, %d bytes are in flight, want %d", l.own, leastBudget)
	}
}
