package transport

import (
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Buffers that a burst left in the pool are freed after a whole interval without use.
func TestPoolForgetsABurst(t *testing.T) {
	tr := newRig(t).Transport
	pool := &tr.outboxes
	for _, n := range []int{20, 3, 0, 1} {
		var used []*buffers
		for range n {
			used = append(used, pool.get(tr.socket))
		}
		for _, b := range used {
			pool.put(b)
		}
		pool.trim()
		kept := 0
		for i := range pool {
			if pool[i].Load() != nil {
				kept++
			}
		}
		if kept != n {
			t.Errorf("%d buffers are kept after an interval that needed %d", kept, n)
		}
	}
}

// A message for an unknown shard goes to the well-known port, which is also that of shard 0. It
// must stay off that shard's stream, because a node forwards only datagrams.
func TestUnknownShardUsesNoStream(t *testing.T) {
	r := newRig(t)
	out := Outbox{bundling: true}
	known := r.offer(1, 0)
	known.Flush(testNow, &out)
	for log := protocol.LogID(2); log < 100; log++ {
		unknown := r.offer(log, 0)
		unknown.peers[0].lane.Store(nil)
		unknown.Flush(testNow, &out)
	}
	r.Send(&out)
	r.goroutines.Wait()
	if known.peers[0].lane.Load().bundles.redialAt.Load() != 0 {
		t.Error("the transport tried to open a stream for messages whose shard is unknown")
	}
}
