package report

import (
	"slices"
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard"
	"github.com/btrlog/btrlog/lst"
)

// idleNode is a node without traffic, peers or tenants. The test drives its shard.
type idleNode struct {
	Host
	Thread
}

func (idleNode) Snapshot(Depth) *Snapshot { return new(Snapshot) }
func (idleNode) CapsTenants() bool        { return false }
func (idleNode) Local() Local             { return Local{} }

// One look at the logs is a slice of them, however many there are.
func TestWalkIsDoneInSlices(t *testing.T) {
	const logs = 3*WalkSlice - 1
	core, recovery, err := shard.Open(t.TempDir(), lst.Options{Mode: lst.Buffered}, 1, protocol.Rules{}, 1)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = core.Close() }() // nothing reads the store again
	for id := protocol.LogID(1); id <= logs; id++ {
		core.Step(1, 1, &protocol.Open{Log: id, Epoch: 1, Name: "orders-" + id.String()})
	}
	if _, err := core.Commit(1); err != nil {
		t.Fatal(err)
	}
	th := (&Reporter{host: idleNode{}}).AddShard(idleNode{}, new(Meter))
	th.Open(core, "", &recovery)
	answers := make(chan ShardStatus, 2)
	w := &th.statuses
	visited, visit := 0, w.visit
	w.visit = func(id protocol.LogID, now protocol.Time) { visited++; visit(id, now) }
	w.ask(1, th, answers)
	steps := 1
	for ; w.inProgress(); steps++ {
		if len(answers) != 0 || visited != steps*WalkSlice {
			t.Fatalf("%d answers, and %d logs visited after %d steps", len(answers), visited, steps)
		}
		w.Advance(1)
	}
	w.ask(2, th, answers)
	a, b := slices.Concat((<-answers).logs...), slices.Concat((<-answers).logs...)
	if steps != 3 || len(a) != logs || !slices.EqualFunc(a, b,
		func(x, y LogStatus) bool { return x.Log == y.Log }) {
		t.Fatalf("%d steps, %d and %d logs", steps, len(a), len(b))
	}
	// So are the IDs for the pages.
	th.answer(1, &statusQuery{ids: true, answer: answers})
	for steps = 1; len(answers) == 0; steps++ {
		th.ids.Advance(1)
	}
	if ids := slices.Concat((<-answers).ids...); steps != 3 || len(ids) != logs {
		t.Fatalf("%d steps, %d IDs", steps, len(ids))
	}
	// The metrics count them in the same way.
	samples := make(chan *shardSample, 1)
	th.samples.ask(1, th, samples)
	for steps = 1; th.samples.inProgress(); steps++ {
		th.samples.Advance(1)
	}
	if p := <-samples; steps != 3 || p.totals.Promised != logs {
		t.Fatalf("%d steps, totals %+v", steps, p.totals)
	}
}
