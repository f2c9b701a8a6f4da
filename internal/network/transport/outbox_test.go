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

// Large records reuse their buffers, within a limit and only until the next trim.
func TestLargeBuffersAreKeptUntilTrim(t *testing.T) {
	tr := newRig(t).Transport
	send := func(size int) (reused bool) {
		var out Outbox
		m := tr.newMessage(&out, size)
		if reused = cap(m.buf) >= size; !reused {
			m.buf = make([]byte, size)
		}
		tr.Send(&out)
		return reused
	}
	if send(1 << 20); !send(1 << 20) {
		t.Error("the second large message needed a new buffer")
	}
	if tr.outboxes.trim(); send(1 << 20) {
		t.Error("a large buffer survived a trim")
	}
	if send(33 << 20); send(33 << 20) {
		t.Error("a buffer above the limit was kept")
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
