package write

import (
	"sync/atomic"

	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// joinBytes and joinRecords bound the appends that share one reading of the clock.
	joinBytes   = 8 << 10
	joinRecords = 64
)

// joining lets the appends of a burst share their bookkeeping (FL9). An append that only joins the
// held records sends nothing and moves no deadline. So it takes the time of the append before it,
// and uses room that this append has found in the budgets. Every ack and every tick ends that, so
// the shared time is never older than a round trip or a timeout.
//
// The writer's mu guards it.
type joining struct {
	at        protocol.Time
	roomBytes int // 0 if no append may join
	records   int // have joined, and are not in the client's counters yet
}

// begin follows an append of the given size that has read the clock.
func (j *joining) begin(now protocol.Time, size int, a *account) {
	if a.machine.InBurst() && size <= joinBytes/4 && a.hasSpareRoom(joinBytes) {
		j.at = now
		j.roomBytes = joinBytes
	}
}

// admits reports whether an append of the given size needs no bookkeeping of its own.
func (j *joining) admits(records, size int, machine *protocol.Writer) bool {
	return size < j.roomBytes && j.records < joinRecords && machine.WouldHold(records, size)
}

// add follows an append that was admitted.
func (j *joining) add(records, size int) {
	j.records += records
	j.roomBytes -= size
}

// end adds the records that have joined to a counter.
func (j *joining) end(appended *atomic.Uint64) {
	if j.records > 0 {
		appended.Add(uint64(j.records))
	}
	*j = joining{}
}
