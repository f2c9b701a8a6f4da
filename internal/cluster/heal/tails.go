package heal

import (
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
)

// A writer that dies does not tell the nodes that its last records are committed, so they never
// archive those (A2). If one node has missed them, the log also lacks that copy for good. Only an
// open mends that, so the leader treats such a log as one in doubt.

const (
	// tailsEvery is the shortest interval at which the leader asks all nodes about all their logs.
	// No heartbeat can tell, because a node does not know what the others have.
	tailsEvery = 15 * time.Second
	// tailsShare keeps those questions to a small share of the time, however many logs there are.
	tailsShare = 1000
	// tailsAtLeastEvery bounds that pause, which a slow node would stretch to hours.
	tailsAtLeastEvery = 10 * time.Minute
)

// usageReports has what each node says about its logs.
type usageReports = map[protocol.Incarnation]map[protocol.LogID]Usage

// unannouncedTail is the end of a log that may be committed, although no node knows that.
type unannouncedTail struct {
	epoch protocol.Epoch
	end   protocol.LSN
}

// tailWatch finds the unannounced tails that do not move. Those of a live writer do.
type tailWatch struct {
	dueAt time.Time
	took  time.Duration // by the last look
	last  map[protocol.LogID]unannouncedTail
}

// look asks the nodes if that is due, and returns the logs that need an open.
func (w *tailWatch) look(l *leader, peers []Peer) map[protocol.LogID]*doubt {
	began := time.Now()
	if began.Before(w.dueAt) {
		return nil
	}
	stranded := w.compare(peers, l.usageByNode(l.ctx, nil))
	pause := w.pauseAfter(time.Since(began))
	if len(stranded) == 0 { // Otherwise, the next look shows whether the opens have helped.
		w.dueAt = began.Add(pause)
	}
	return stranded
}

// pauseAfter goes by the faster of two looks. One slow answer says nothing about the number of
// logs, and would keep records from the archive for minutes.
func (w *tailWatch) pauseAfter(took time.Duration) time.Duration {
	usual := min(took, w.took)
	w.took = took
	return min(max(tailsEvery, tailsShare*usual), tailsAtLeastEvery)
}

// compare returns the logs whose unannounced tail is the same as in the last reports.
func (w *tailWatch) compare(peers []Peer, reports usageReports) map[protocol.LogID]*doubt {
	stranded := map[protocol.LogID]*doubt{}
	tails := map[protocol.LogID]unannouncedTail{}
	for _, logs := range reports {
		for id, u := range logs {
			if u.Highest <= u.Committed {
				continue
			}
			tail, found := findUnannouncedTail(id, u, peers, reports)
			if !found {
				continue
			}
			tails[id] = tail
			if w.last[id] == tail {
				stranded[id] = &doubt{name: u.Name, members: u.Members}
			}
		}
	}
	w.last = tails
	return stranded
}

// findUnannouncedTail returns false also if an open could not finish.
func findUnannouncedTail(id protocol.LogID, log Usage, peers []Peer, reports usageReports) (unannouncedTail, bool) {
	if log.Qw == 0 || log.Qw > len(log.Members) { // no epoch is activated
		return unannouncedTail{}, false
	}
	var ends []protocol.LSN
	var committed protocol.LSN
	withRoom := 0
	for _, member := range log.Members {
		u := reports[member][id]
		i := slices.IndexFunc(peers, func(p Peer) bool { return p.Incarnation == member })
		// An open would adopt a node's new disk before the wait for the old one is over.
		if i < 0 || u.Activated > log.Activated || u.Unsure || u.InDoubt {
			return unannouncedTail{}, false
		}
		if reports[member] == nil {
			continue
		}
		if !peers[i].Full {
			withRoom++
		}
		ends = append(ends, u.Highest)
		committed = max(committed, u.Committed)
	}
	silent := len(log.Members) - len(ends)
	if withRoom < log.Qw || silent >= log.Qw {
		return unannouncedTail{}, false
	}

	// A silent member may have any record, so it counts towards each quorum.
	slices.Sort(ends)
	end := ends[len(ends)-(log.Qw-silent)]
	return unannouncedTail{epoch: log.Activated, end: end}, end > committed
}
