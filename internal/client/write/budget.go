package write

import (
	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/protocol"
)

// This file keeps a writer within what it shares with the client's other logs: the bytes in flight
// to each node (see the transport's budget.go), and the memory for committed records.

const (
	// sharedMemory is the memory of all writers for committed records and spare buffers. A writer
	// may keep as much as is still free, so n busy writers get a part in n + 1 each.
	sharedMemory = 96 << 20
	// olderMemory is the first part of it. Only while that is not used up do writers keep more
	// records than slow nodes need, so many busy logs take no memory for reads alone.
	olderMemory = 16 << 20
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

// account is a writer's part of the shared limits. The writer's mu guards it.
type account struct {
	client   *conn.Conn
	endpoint *transport.Endpoint
	claimant transport.Claimant // is told when the log's turn has come
	machine  *protocol.Writer
	space    *waitQueue
	stamps   *stamps

	peers  []*transport.Peer // whose budgets are charged
	closed bool              // the writer has ended, and claims nothing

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

// hasRoom reports whether the nodes' budgets admit an append of the given size.
func (a *account) hasRoom(size int, by caller) bool {
	if a.granted > 0 || size <= a.turn || a.fitsWithoutTurn(size, by) {
		return true
	}
	if by == waits && a.endpoint.Turn() != 0 {
		a.machine.ExpectAppend()
	}
	if a.machine.Committed() < a.machine.Next()-1 {
		return false // the log's next commit wakes the caller
	}
	if by == waits {
		a.wanted = size
		a.machine.ExpectAppend()
		a.endpoint.Await(a.claimant)
	}
	return by == tries // nothing would tell it when to try again
}

// hasSpareRoom reports whether appends of the given total size could go without any turn.
func (a *account) hasSpareRoom(size int) bool {
	return a.turn == 0 && a.endpoint.Turn() == 0 && a.endpoint.HasRoom(a.machine.UncommittedBytes(), size, false)
}

// noteOutage runs after each step. Retransmissions make sure that there are steps.
func (a *account) noteOutage(now protocol.Time) {
	oldest := a.machine.Committed() + 1
	before := a.outage
	a.outage = oldest < a.machine.Next() && now-a.stamps.at(oldest).assigned > outageAfter
	if a.outage && !before {
		a.space.wakeFirst()
	}
}

// fitsWithoutTurn reports whether an append may go at once. While the log's shards are crowded,
// their credit takes the place of the budget, except for small commits.
func (a *account) fitsWithoutTurn(size int, by caller) bool {
	own := a.machine.UncommittedBytes()
	inBudget := a.endpoint.HasRoom(own, size, by == tries || a.outage)
	if a.endpoint.Turn() == 0 {
		return inBudget
	}
	now := a.client.Now()
	if own+size > protocol.SmallBytes {
		a.bulkUntil = now + protocol.BulkFor
	}
	small := by != waits && now >= a.bulkUntil
	return small && inBudget || a.endpoint.HasCredit(size)
}

// spend counts an append, and reports whether more of the log's turn may follow.
func (a *account) spend(size int) (inTurn bool) {
	a.granted = 0
	a.turn = max(0, a.turn-size)
	return a.turn > 0
}

// Grant implements transport.Claimant.
func (w writerHandler) Grant() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.account.grant()
}

// grant reserves the log's turn for the first waiting append, and wakes it.
func (a *account) grant() {
	if a.closed || a.space.empty() {
		return
	}
	a.turn = a.endpoint.Turn()
	a.granted = max(a.wanted, a.turn)
	a.settle()
	a.space.wakeFirst()
}

// settle charges each node for what it has yet to acknowledge.
func (a *account) settle() {
	a.uncommitted = a.machine.UncommittedBytes()
	if a.space.empty() {
		a.granted = 0 // the append has given up
	}
	for i, p := range a.peers {
		bytes := 0
		if !a.closed {
			bytes = a.granted
			if a.machine.WaitsFor(i) {
				bytes += a.uncommitted + a.turn
			}
		}
		p.Charge(bytes)
	}
}

// noteWaits lets each node's budget see whether the log's charge is stuck.
func (a *account) noteWaits(now protocol.Time) {
	for _, p := range a.peers {
		p.NoteWait(now)
	}
}

// pace tells the nodes' budgets how long the commit of the given LSN took.
func (a *account) pace(now protocol.Time, committed protocol.LSN) {
	if len(a.stamps.ring) == 0 {
		return
	}
	bytes := max(0, a.uncommitted-a.machine.UncommittedBytes())
	took := now - a.stamps.at(committed).assigned
	for _, p := range a.peers {
		p.Committed(now, bytes, took)
	}
	// A log may have filled its window before the credit came. If it had to wait until all of that
	// has drained, its appends could time out although it commits.
	if a.machine.UncommittedBytes() > drainAbove && a.endpoint.Turn() != 0 {
		a.turn += bytes / drainRatio
	}
}

// shareMemory counts the memory that the writer keeps, and renews its ration.
func (a *account) shareMemory() {
	kept := 0
	if !a.closed {
		kept = a.machine.Kept() &^ (keptUnit - 1)
	}
	if kept != a.kept {
		a.client.KeptBytes.Add(int64(kept - a.kept))
		a.kept = kept
	}
	all := int(a.client.KeptBytes.Load())
	a.machine.Ration(sharedMemory - all)
	a.machine.RationOlder(olderMemory - all)
}

// moveTo releases the budgets of the former nodes. The next settle charges the given ones.
func (a *account) moveTo(peers []*transport.Peer) {
	for _, p := range a.peers {
		p.Charge(0)
	}
	a.peers = peers
}

// close gives the writer's part back to the client's other logs.
func (a *account) close() {
	a.closed = true
	a.settle()
	a.shareMemory()
	a.machine.DropOlder()
}
