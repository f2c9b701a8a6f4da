package protocol

import "slices"

// Finder decides when a client reads a log node's record again to learn the node's address. Nodes
// move: a container restarts at another address, and another node may get the old one. So neither
// an answer from an address nor silence proves anything about the node that used to be there:
//
//   - Anything unexpected is a reason to read the node's record: an answer from another node or
//     incarnation, a refusal because the message was meant for another incarnation, a refused
//     connection, silence.
//   - An incarnation is gone only if the node's own record names another one; see Writer.NodeSeen.
//   - Lookups are bounded: the pause between them doubles as long as they bring nothing new.
//
// The zero value is ready for use.
type Finder struct {
	// Slowest is the longest pause between lookups; 0 means 2 s.
	Slowest Time

	next    Time // the earliest time of the next lookup
	pause   Time
	looking bool
}

const (
	minLookPause = 100 * Millisecond
	maxLookPause = 2000 * Millisecond
)

// Unexpected notes an unexpected event. If it returns true, the caller must read the node's record
// now and then call Looked.
func (f *Finder) Unexpected(now Time) bool {
	if f.looking || now < f.next {
		return false
	}
	f.looking = true
	return true
}

// Looked ends a lookup. news means that the record names another address or incarnation than
// before.
func (f *Finder) Looked(now Time, news bool) {
	f.looking = false
	slowest := f.Slowest
	if slowest == 0 {
		slowest = maxLookPause
	}
	if f.pause = min(slowest, max(minLookPause, 2*f.pause)); news {
		f.pause = minLookPause
	}
	f.next = now + f.pause
}

// AddressOf picks one of the addresses that a node's name resolves to; all must not be empty. It
// returns last again, unless something unexpected came from there: then it returns the address that
// follows it in the list.
func AddressOf[A comparable](all []A, last A, unexpected bool) A {
	i := slices.Index(all, last)
	if i >= 0 && unexpected {
		i++
	}
	return all[max(i, 0)%len(all)]
}

// NodeSeen passes the incarnation that a member's record names to the writer. The caller has read
// the record after a process at the member's address refused a message for it. The member is gone
// for good only if the record names another incarnation.
func (w *Writer) NodeSeen(member, recorded Incarnation) {
	if i := w.cfg.Ensemble.Index(member); w.err == nil && i >= 0 && recorded != member {
		w.nodes[i].refuses = StatusWrongIncarnation
		w.checkReach()
	}
}
