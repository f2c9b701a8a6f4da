package write

import (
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

// end is for a caller that waits for its records. What it appends next is no burst.
func (b *burst) end() { b.until = 0 }

// pause releases what a burst has held back, because the caller must now wait for a commit. It
// reads the clock only if there was a burst. The writer must then send, as of the returned time.
// The lead stays, so a caller that has only filled the window goes on with large sends.
func (b *burst) pause(machine *protocol.Writer, clock func() protocol.Time) (now protocol.Time, mustSend bool) {
	if !machine.InBurst() {
		return 0, false
	}
	now = clock()
	machine.SetBurst(now, false)
	return now, true
}
