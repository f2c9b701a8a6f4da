package heal

import (
	"maps"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A node that has lost a disk cannot tell where its open logs end (D1). A busy log settles that by
// itself, but in an idle one only a newer epoch does (D3). Until then, one more failure would leave
// the log unopenable. So the leader has such a log opened again on the same nodes: by its writer if
// that is alive, and otherwise as maintenance (P16).

const (
	// doubtsEvery is the shortest interval at which the leader asks the nodes about their doubts.
	// It grows to doubtsAtLeastEvery while no open would help.
	doubtsEvery        = 2 * time.Second
	doubtsAtLeastEvery = 16 * time.Second
	// longestDoubtPause bounds the wait between two opens of a log whose doubt outlasts them.
	longestDoubtPause = 10 * time.Minute
)

// doubt is a log that an open would repair. The leader's mu guards it.
type doubt struct {
	name    string
	members []protocol.Incarnation
	// dueAt is the earliest time for an open. The first wait lets a busy log repair itself.
	dueAt  time.Time
	pauses retry.Backoff // between the opens
}

// postpone doubles the wait before the next open.
func (d *doubt) postpone() {
	d.dueAt = time.Now().Add(d.pauses.Next())
}

// watchDoubts keeps l.doubts up to date until the term ends. It asks the nodes often only while a
// heartbeat says that one of them has damaged logs.
func (l *leader) watchDoubts() {
	pauses := retry.Backoff{First: doubtsEvery, Longest: doubtsAtLeastEvery}
	pause := pauses.Next()
	tails := tailWatch{dueAt: time.Now().Add(tailsEvery)}
	for retry.Sleep(l.ctx, pause) == nil {
		peers := l.host.Peers()
		began := time.Now()
		stranded := tails.look(l, peers)
		var doubting []protocol.Incarnation
		for _, p := range peers {
			if p.Answers && p.Doubts {
				doubting = append(doubting, p.Incarnation)
			}
		}
		if len(doubting) == 0 {
			l.setDoubts(stranded)
			pauses.Reset()
			pause = max(pauses.Next(), 4*time.Since(began))
			continue
		}
		found := findDoubts(peers, l.usageByNode(l.ctx, doubting))
		maps.Copy(found, stranded)
		l.setDoubts(found)
		if len(found) > 0 {
			pauses.Reset()
		}
		pause = max(pauses.Next(), 4*time.Since(began)) // many logs make the answers large
	}
}

// findDoubts returns the logs that a member is in doubt about, and that an open can repair.
func findDoubts(peers []Peer, reports usageReports) map[protocol.LogID]*doubt {
	found := map[protocol.LogID]*doubt{}
	for _, logs := range reports {
		for id, u := range logs {
			if !u.InDoubt || found[id] != nil {
				continue
			}
			newest := u
			for _, other := range reports {
				if other[id].Activated > newest.Activated {
					newest = other[id]
				}
			}
			if openHelps(id, newest, peers, reports) {
				found[id] = &doubt{name: newest.Name, members: newest.Members}
			}
		}
	}
	return found
}

// openHelps reports whether an open of a log would end a member's doubt, and could finish. An open
// needs a read quorum of nodes that know where the log ends. Without one, it would only fence a
// writer that can still commit.
func openHelps(id protocol.LogID, log Usage, peers []Peer, reports usageReports) bool {
	doubting := 0
	knowing := 0
	for _, member := range log.Members {
		i := slices.IndexFunc(peers, func(p Peer) bool { return p.Incarnation == member })
		if i < 0 {
			return false // the open would adopt that node's new disk before the wait for the old one is over
		}
		switch u, reported := reports[member][id]; {
		case !reported && reports[member] != nil && !peers[i].Doubts:
			knowing++ // it has never heard of the log, so it knows that it has no record
		case !reported || u.Unsure:
		case u.InDoubt:
			doubting++
		default:
			knowing++
		}
	}
	return doubting > 0 && knowing > len(log.Members)-log.Qw
}

// setDoubts replaces the doubts, and gives a task to each log whose open is due.
func (l *leader) setDoubts(found map[protocol.LogID]*doubt) {
	var due []string
	l.mu.Lock()
	for id, d := range found {
		if old := l.doubts[id]; old != nil {
			d.dueAt = old.dueAt
			d.pauses = old.pauses
		} else {
			d.pauses = retry.Backoff{First: 2 * doubtsEvery, Longest: longestDoubtPause}
			d.dueAt = time.Now().Add(doubtsEvery / 2)
		}
		if time.Now().After(d.dueAt) {
			due = append(due, d.name)
		}
	}
	l.doubts = found
	l.mu.Unlock()
	for _, name := range due {
		l.examine(name)
	}
}

// inDoubt reports whether a task's log is due for an open that ends a doubt. Callers hold mu.
func (l *leader) inDoubt(t *task) bool {
	d := l.doubts[t.id]
	if d == nil || time.Now().Before(d.dueAt) || len(d.members) != len(t.Ensemble) {
		return false
	}
	// The reports say nothing about other nodes, to which the log may have moved since.
	return !slices.ContainsFunc(d.members, func(inc protocol.Incarnation) bool { return t.Ensemble.Index(inc) < 0 })
}
