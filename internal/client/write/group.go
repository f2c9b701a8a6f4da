package write

import (
	"sync/atomic"

	"github.com/btrlog/btrlog/internal/protocol"
)

// largeGroup is the number of callers from which sharing a send gains more than waiting for each
// other costs. Fewer callers do better with a flight each.
const largeGroup = 8

// group lets the callers that a commit has released share their next send (FL10). They would
// otherwise use up the flights with one record each, and every node would write as often.
//
// A record waits only for goroutines that are ready to run, never for records that may not come.
// If those goroutines compute for long, the records leave every half of a round trip, so that the
// nodes are not idle meanwhile.
//
// The writer's mu guards it, except for waking.
type group struct {
	waking atomic.Int32  // callers of Sync that have been released, and have yet to run
	until  protocol.Time // when the gathered records leave at the latest; 0 if there are none
	// leader is the caller of Sync that has undertaken to send them, while it waits for the others.
	leader *waiter
}

// gather precedes an append, and holds its record back if a large group has yet to run.
func (g *group) gather(now protocol.Time, machine *protocol.Writer) {
	if g.until == 0 && g.waking.Load() >= largeGroup-1 {
		g.until = now + machine.RoundTrip()/2
		machine.Gather(now, 1) // a full message leaves at once, as always
	}
}

// goesOn follows an append, and reports whether the gathered records wait for more.
func (g *group) goesOn(now protocol.Time) bool {
	if now >= g.until {
		g.until = 0
		g.wakeLeader()
	}
	return g.until != 0
}

func (g *group) wakeLeader() {
	if g.leader != nil {
		g.leader.signal()
		g.leader = nil
	}
}

// woken is called by each caller that a commit has released.
func (w *Writer) woken() {
	if w.group.waking.Add(-1) == 0 {
		w.mu.Lock()
		w.group.wakeLeader()
		w.mu.Unlock()
	}
}

// awaitGroup reports whether a caller of Sync must send the held records. The first such caller of
// a group sends for all, once the others have run. It releases mu meanwhile.
//
// If the last caller to run sent instead, its own record would come too late, and the nodes would
// write twice in each round. While the leader wakes up, that caller has time to append.
func (w *Writer) awaitGroup() (mustSend bool) {
	g := &w.group
	switch {
	case g.until == 0:
		return true
	case g.leader != nil:
		return false
	case g.waking.Load() > 0:
		wt := w.waiters.get()
		g.leader = wt
		w.mu.Unlock()
		<-wt.ch
		w.waiters.put(wt)
		w.mu.Lock()
	}
	g.until = 0
	return w.err == nil
}
