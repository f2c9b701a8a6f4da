package write

import (
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/protocol"
)

// burst recognizes a caller that appends quickly and waits for nothing (FL7). Such a caller would
// spend most of its time sending, and never get far enough ahead of the acks to fill large sends.
//
// Each append adds burstGap to a lead, from which the passing time is taken.
type burst struct {
	until protocol.Time // when the lead is used up
}

const (
	burstGap     = protocol.Millisecond / 50 // about the cost of one send
	burstLead    = 128 * burstGap            // shorter runs are cheaper in datagrams
	maxBurstLead = 3 * burstLead             // outlasts a time slice of another thread
)

// note counts an append, and reports whether it is part of a burst.
func (b *burst) note(now protocol.Time) bool {
	b.until = min(max(b.until, now)+burstGap, now+maxBurstLead)
	return b.until-now > burstLead
}

// endBurst sends what a burst has held back, because the caller must now wait for a commit. Callers
// hold mu.
func (w *Writer) endBurst(out *transport.Outbox) {
	w.burst = burst{}
	if w.machine.InBurst() {
		now := w.client.Now()
		w.machine.SetBurst(now, false)
		w.sendOrDefer(now, out)
	}
}
