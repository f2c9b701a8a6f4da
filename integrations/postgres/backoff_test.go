package postgres

import (
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/internal/node"
)

// The nodes still answer the first receiver's datagrams, but large records need TCP.
func TestReceiverThatLosesTCPIsReplaced(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	client, links := b.nodes.LinkedClient()
	first := b.run(client, ReceiverConfig{}).awaitState(Streaming)
	second := b.run(b.nodes.Client(), ReceiverConfig{}).awaitState(StandingBy)
	for _, link := range links {
		link.CutTCP()
	}
	b.write(b.db, 300<<10)
	b.timeCommit()
	second.awaitState(Streaming)
	for _, link := range links {
		link.Mend()
	}
	first.awaitState(StandingBy)
	second.stop()
	b.verify(b.db)
}

func TestReceiverIsNotReplacedIfTheNodesAreTheCause(t *testing.T) {
	t.Parallel()
	const budget = 12 << 20
	for name, fault := range map[string]func(*testbed) (mend func()){
		"full": func(b *testbed) func() {
			b.nodes.Store.Fail(func(op, key string) bool { return op == "put" && strings.HasPrefix(key, "arch/") })
			b.write(b.db, budget+4<<20)
			return func() { b.nodes.Store.Fail(nil) }
		},
		"down": func(b *testbed) func() {
			b.nodes.StopNode(0)
			b.nodes.StopNode(1)
			return func() { b.nodes.StartNode(0) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newTestbed(t, func(c *node.Config) { c.DiskBudgetBytes = budget })
			b.receive(b.db.Port)
			config := ReceiverConfig{TakeoverAfter: 4 * time.Second}
			second := b.run(b.nodes.Client(), config).awaitState(StandingBy)
			mend := fault(b)
			commit := b.beginCommit(b.db, "on")
			b.awaitUpdates(b.db, 2*config.TakeoverAfter)
			b.equal("takeovers", second.Stats().Takeovers, 0)
			mend()
			b.check(commit())
		})
	}
}

// Each receiver can fence the log, but none can read its end. That fails either its open or the
// start of its stream.
func TestReceiversBackOffIfTheStoreIsTheCause(t *testing.T) {
	t.Parallel()
	b := newTestbed(t, func(c *node.Config) { c.IdleRelease = 100 * time.Millisecond })
	first := b.receive(b.db.Port)
	b.write(b.db, 2<<20)
	b.commit(b.db)
	config := ReceiverConfig{TakeoverAfter: time.Hour} // A free slot is enough.
	one := b.run(b.nodes.Client(), config).awaitState(StandingBy)
	other := b.run(b.nodes.Client(), config).awaitState(StandingBy)
	pgtest.Eventually(t, "all nodes to drop the latest catalog", func() bool {
		catalog := b.snapshot().end.catalogAt
		dropped := 0
		for _, n := range b.nodes.Nodes {
			for _, shard := range n.Status().Detail {
				if len(shard.Logs) == 1 && btrlog.LSN(shard.Logs[0].DroppedThrough) >= catalog {
					dropped++
				}
			}
		}
		return dropped == len(b.nodes.Nodes)
	})
	b.nodes.Store.Fail(func(op, key string) bool { return op == "get" && strings.HasPrefix(key, "arch/") })
	first.stop()
	pgtest.Eventually(t, "a receiver to back off", func() bool {
		info, err := b.client.Info(b.ctx(), testbedLog)
		b.check(err)
		if info.Epoch > 12 {
			t.Fatalf("the receivers keep fencing the log: it has reached epoch %d", info.Epoch)
		}
		return strings.Contains(one.Stats().Problem+other.Stats().Problem, "backs off")
	})
	b.nodes.Store.Fail(nil)
	b.verify(b.db)
}

func TestBackoffGrowsAndIsForgotten(t *testing.T) {
	b := backoff{confirmed: 7}
	now := time.Unix(1e9, 0)
	for _, seconds := range []time.Duration{5, 10, 20, 30, 30} {
		b.begin(now, afterReplacement, errReplaced)
		pause := b.until.Sub(now)
		now = now.Add(seconds * time.Second)
		if !b.holds(now.Add(-1), slotUse{}) || b.holds(now, slotUse{}) {
			t.Fatalf("got a backoff of %v, want %d s", pause, seconds)
		}
	}
	now = now.Add(forgetAfter + 1)
	b.begin(now, afterReplacement, errReplaced)
	if pause := b.until.Sub(now); pause != afterReplacement.first {
		t.Errorf("after a quiet time, the backoff is %v, want %v", pause, afterReplacement.first)
	}
	for slot, want := range map[slotUse]bool{{"", 7}: true, {"1", 8}: true, {"", 8}: false} {
		if b.holds(now, slot) != want {
			t.Errorf("with the slot %+v, holds is not %v", slot, want)
		}
	}
}
