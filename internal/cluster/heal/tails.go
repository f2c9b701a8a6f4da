package heal

import (
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
)

// A writer that dies does not tell the nodes that its last records are committed, so they never
// archive those (A2). If one node has missed them, the log would lack that copy for good, and no
// other of its nodes could stop safely. Only an open mends that, so the leader treats such a log as
// one in doubt.

const (
	// tailsEvery is the shortest interval at which the leader asks all nodes about all their logs.
	// No heartbeat can tell, because a node does not know what it has missed.
	tailsEvery = time.Minute
	// tailsShare keeps those questions to a small share of the time, however many logs there are.
	tailsShare = 1000
	// tailsAtLeastEvery bounds that pause, which one slow answer would stretch to hours.
	tailsAtLeastEvery = 10 * time.Minute
)

// usageReports has what each node says about its logs.
type usageReports = map[protocol.Incarnation]map[protocol.LogID]Usage

// unevenTail is the end of a log that a write quorum has, but not all nodes.
type unevenTail struct {
	epoch protocol.Epoch
	end   protocol.LSN
}

// tailWatch finds the uneven tails that do not move. Those of a live writer do.
type tailWatch struct {
	dueAt time.Time
	last  map[protocol.LogID]unevenTail
}

// look asks the nodes if that is due, and returns the logs that need an open.
func (w *tailWatch) look(l *leader, peers []Peer) map[protocol.LogID]*doubt {
	began := time.Now()
	if began.Before(w.dueAt) {
		return nil
	}
	stranded := w.compare(peers, l.usageByNode(l.ctx, nil))
	if len(stranded) == 0 { // Otherwise, the next look shows whether the opens have helped.
		pause := max(tailsEvery, tailsShare*time.Since(began))
		w.dueAt = began.Add(min(pause, tailsAtLeastEvery))
	}
	return stranded
}

// compare returns the logs whose uneven tail is the same as in the last reports.
func (w *tailWatch) compare(peers []Peer, reports usageReports) map[protocol.LogID]*doubt {
	stranded := map[protocol.LogID]*doubt{}
	uneven := map[protocol.LogID]unevenTail{}
	for _, logs := range reports {
		for id, u := range logs {
			if u.Highest <= u.Committed {
				continue
			}
			tail, isUneven := findUnevenTail(id, u, peers, reports)
			if !isUneven {
				continue
			}
			uneven[id] = tail
			if w.last[id] == tail {
				stranded[id] = &doubt{name: u.Name, members: u.Members}
			}
		}
	}
	w.last = uneven
	return stranded
}

// findUnevenTail returns false also if an open could not give every member the tail.
func findUnevenTail(id protocol.LogID, log Usage, peers []Peer, reports usageReports) (unevenTail, bool) {
	if log.Qw == 0 || log.Qw > len(log.Members) { // an old release does not say
		return unevenTail{}, false
	}
	var all []Usage
	var ends []protocol.LSN
	var committed protocol.LSN
	for _, member := range log.Members {
		u := reports[member][id]
		hasRoom := slices.ContainsFunc(peers, func(p Peer) bool { return p.Incarnation == member && !p.Full })
		if reports[member] == nil || !hasRoom || u.Activated > log.Activated || u.Unsure || u.InDoubt {
			return unevenTail{}, false
		}
		all = append(all, u)
		ends = append(ends, u.Highest)
		committed = max(committed, u.Committed)
	}

	slices.Sort(ends)
	end := ends[len(ends)-log.Qw]
	lacksSome := func(u Usage) bool { return u.Highest < end || u.LastMissing > committed }
	return unevenTail{epoch: log.Activated, end: end}, end > committed && slices.ContainsFunc(all, lacksSome)
}
