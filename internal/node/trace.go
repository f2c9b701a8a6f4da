package node

import (
	"encoding/json"
	"net/http"
	"time"

	"github.com/btrlog/btrlog/internal/network/stagetrace"
	"github.com/btrlog/btrlog/internal/node/respond"
	"github.com/btrlog/btrlog/internal/protocol"
)

// tracer records stage latencies for the same appends that the writer samples (stagetrace). One
// trace per batch is enough, because all appends in a batch have the same timings.
type tracer struct {
	ring stagetrace.Ring[stagetrace.Node] // safe for concurrent use

	// The shard's thread owns the sampling interval and the current batch's sampled append.
	every uint64
	sampled
	// stored is the shard's count of records once it has stored that append.
	stored uint64
}

// sampled is the traced append of a batch.
type sampled struct {
	log   protocol.LogID
	epoch protocol.Epoch
	lsn   protocol.LSN // 0: none
	since protocol.Time
}

// trace starts a trace if the request is a sampled append, and reports whether it did.
func (t *thread) trace(m protocol.Request) bool {
	tr := &t.tracer
	a, ok := m.(*protocol.Append)
	if !ok || tr.lsn != 0 || a.Kind != protocol.AppendNormal || a.Count == 0 {
		return false
	}
	if lsn := stagetrace.Pick(a.Log, a.First, a.Last(), tr.every); lsn != 0 {
		// Read the clock again, because the turn may have begun before the append arrived.
		tr.log, tr.epoch, tr.lsn, tr.since = a.Log, a.Epoch, lsn, t.node.now()
		tr.stored = t.core.Stats().Records + uint64(a.Count)
	}
	return tr.lsn != 0
}

// confirmTrace drops the new trace unless its append has stored all its records. The batch of a
// retransmitted or refused append is not the one that the writer's acknowledgement waited for.
func (t *thread) confirmTrace() {
	if t.core.Stats().Records < t.tracer.stored {
		t.tracer.lsn = 0
	}
}

// done notes the trace of a batch.
func (t *tracer) done(b *batch, write, reply time.Duration) {
	s := &b.sampled
	t.ring.Add(&stagetrace.Node{Log: s.log.String(), Epoch: uint64(s.epoch), LSN: s.lsn, Appends: b.appends,
		Apply: int64(b.ended - s.since), Write: int64(write), Reply: int64(reply)})
}

// Traces returns the latest traces of all shards, in no particular order.
func (n *Node) Traces() (all []stagetrace.Node) {
	for _, t := range n.threads {
		all = append(all, t.tracer.ring.All()...)
	}
	return all
}

func (n *Node) serveTraces(w http.ResponseWriter, _ *http.Request) {
	respond.Begin(w, "application/json")
	w.Header().Set("Cache-Control", "no-store")
	_ = json.NewEncoder(w).Encode(n.Traces()) // fails only if the client has left
}
