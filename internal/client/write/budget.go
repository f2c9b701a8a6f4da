package write

import "github.com/btrlog/btrlog/internal/protocol"

// This file keeps a writer within what it shares with the client's other logs: the bytes in flight
// to each node (see the transport's budget.go), and the memory for committed records.

const (
	// sharedMemory is the memory of all writers for committed records and spare buffers. A writer
	// may keep as much as is still free, so n busy writers get a part in n + 1 each.
	sharedMemory = 96 << 20
	// keptUnit is the step in which that memory is counted.
	keptUnit = 32 << 10
	// A log that is beyond its credit, with more than drainAbove in flight, may append one byte for
	// each drainRatio that commit.
	drainAbove = 512 << 10
	drainRatio = 4
	// A log whose oldest uncommitted record has waited for outageAfter may fill its window, so that
	// the window bridges an outage.
	outageAfter = 3000 * protocol.Millisecond
)

// account is a writer's part of the shared limits.
type account struct {
	uncommitted int  // bytes at the last call of settle
	wanted      int  // size of the append that last found no room
	granted     int  // bytes that are reserved for the first waiting append
	kept        int  // counted in the client's sum
	outage      bool // see outageAfter

	// These count only while the log's shards are crowded.
	turn      int           // bytes that are left of the log's turn
	bulkUntil protocol.Time // see protocol.SmallBytes
}

func sizeOf(rec []byte, recs [][]byte) int {
	size := len(rec)
	for _, rec := range recs {
		size += len(rec)
	}
	return size
}

// caller says what an append does if it finds no room.
type caller uint8

const (
	tries   caller = iota // it gives up
	mayWait               // it tries again, as one that waits
	waits                 // it joins the writer's queue before it unlocks
)

// hasRoom reports whether the nodes' budgets admit an append of the given size. Callers hold mu.
func (w *Writer) hasRoom(size int, by caller) bool {
	if w.account.granted > 0 || size <= w.account.turn || w.fitsWithoutTurn(size, by) {
		return true
	}
	if by == waits && w.endpoint.Turn() != 0 {
		w.machine.ExpectAppend()
	}
	if w.machine.Committed() < w.machine.Next()-1 {
		return false // the log's next commit wakes the caller
	}
	if by == waits {
		w.account.wanted = size
		w.machine.ExpectAppend()
		w.endpoint.Await(writerHandler{w})
	}
	return by == tries // nothing would tell it when to try again
}

// noteOutage runs after each step. Retransmissions make sure that there are steps. Callers hold mu.
func (w *Writer) noteOutage(now protocol.Time) {
	oldest := w.machine.Committed() + 1
	before := w.account.outage
	w.account.outage = oldest < w.machine.Next() && now-w.stamps.at(oldest).assigned > outageAfter
	if w.account.outage && !before {
		w.space.wakeFirst()
	}
}

// fitsWithoutTurn reports whether an append may go at once. While the log's shards are crowded,
// their credit takes the place of the budget, except for small commits. Callers hold mu.
func (w *Writer) fitsWithoutTurn(size int, by caller) bool {
	own := w.machine.UncommittedBytes()
	inBudget := w.endpoint.HasRoom(own, size, by == tries || w.account.outage)
	if w.endpoint.Turn() == 0 {
		return inBudget
	}
	now := w.client.Now()
	if own+size > protocol.SmallBytes {
		w.account.bulkUntil = now + protocol.BulkFor
	}
	small := by != waits && now >= w.account.bulkUntil
	return small && inBudget || w.endpoint.HasCredit(size)
}

// spend counts an append, and reports whether more of the log's turn may follow. Callers hold mu.
func (w *Writer) spend(size int) (inTurn bool) {
	w.account.granted = 0
	w.account.turn = max(0, w.account.turn-size)
	return w.account.turn > 0
}

// Grant implements transport.Claimant.
func (w writerHandler) Grant() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err == nil && !w.space.empty() {
		w.account.turn = w.endpoint.Turn()
		w.account.granted = max(w.account.wanted, w.account.turn)
		w.settle()
		w.space.wakeFirst()
	}
}

// settle charges each node for what it has yet to acknowledge. Callers hold mu.
func (w *Writer) settle() {
	w.account.uncommitted = w.machine.UncommittedBytes()
	if w.space.empty() {
		w.account.granted = 0 // the append has given up
	}
	for i, p := range w.peers {
		bytes := 0
		if w.err == nil {
			bytes = w.account.granted
			if w.machine.WaitsFor(i) {
				bytes += w.account.uncommitted + w.account.turn
			}
		}
		p.Charge(bytes)
	}
}

// noteWaits lets each node's budget see whether the log's charge is stuck. Callers hold mu.
func (w *Writer) noteWaits(now protocol.Time) {
	for _, p := range w.peers {
		p.NoteWait(now)
	}
}

// pace tells the nodes' budgets how long the commit of the given LSN took. Callers hold mu.
func (w *Writer) pace(now protocol.Time, committed protocol.LSN) {
	if len(w.stamps.ring) == 0 {
		return
	}
	bytes := max(0, w.account.uncommitted-w.machine.UncommittedBytes())
	took := now - w.stamps.at(committed).assigned
	for _, p := range w.peers {
		p.Committed(now, bytes, took)
	}
	// A log may have filled its window before the credit came. If it had to wait until all of that
	// has drained, its appends could time out although it commits.
	if w.machine.UncommittedBytes() > drainAbove && w.endpoint.Turn() != 0 {
		w.account.turn += bytes / drainRatio
	}
}

// shareMemory counts the memory that the writer keeps, and renews its ration. Callers hold mu.
func (w *Writer) shareMemory() {
	kept := 0
	if w.err == nil {
		kept = w.machine.Kept() &^ (keptUnit - 1)
	}
	if kept != w.account.kept {
		w.client.KeptBytes.Add(int64(kept - w.account.kept))
		w.account.kept = kept
	}
	w.machine.Ration(sharedMemory - int(w.client.KeptBytes.Load()))
}
