package write

import (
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
type joining struct {
	at        protocol.Time
	roomBytes int // 0 if no append may join
	records   int // have joined, and are not in the client's counters yet
}

// mayJoin reports whether an append of the given size needs no bookkeeping of its own. Callers hold
// mu.
func (w *Writer) mayJoin(records, size int) bool {
	j := &w.joining
	return size < j.roomBytes && j.records < joinRecords && w.machine.WouldHold(records, size)
}

// noteJoined follows an append for which mayJoin was true. Callers hold mu.
func (w *Writer) noteJoined(records, size int) {
	w.joining.records += records
	w.joining.roomBytes -= size
	w.burst.note(w.joining.at)
}

// beginJoining follows an append of the given size that has read the clock. Callers hold mu.
func (w *Writer) beginJoining(now protocol.Time, size int) {
	if w.machine.InBurst() && size <= joinBytes/4 && w.account.hasSpareRoom(joinBytes) {
		w.joining.at = now
		w.joining.roomBytes = joinBytes
	}
}

// endJoining counts the appends that have joined. Callers hold mu.
func (w *Writer) endJoining() {
	if w.joining.records > 0 {
		w.client.Counters.Appended[w.mode].Add(uint64(w.joining.records))
	}
	w.joining = joining{}
}
