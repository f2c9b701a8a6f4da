package heal

import (
	"cmp"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Status describes the healer's work.
type Status struct {
	// Leader is empty if no node is known to lead. Term identifies one period of leadership.
	Leader protocol.NodeID `json:"leader,omitempty"`
	Term   string          `json:"term,omitempty"`
	// Waiting says why the healer does not act. It is empty if the healer may act.
	Waiting        string `json:"waiting,omitempty"`
	ReplaceAfterMS int64  `json:"replace_after_ms,omitempty"` // negative: never
	// Scanning means that the leader is still looking for logs, so the counts may be too low.
	Scanning bool `json:"scanning,omitempty"`
	// Work covers all logs that are in the wrong place.
	Work
	// Moves counts the logs that were moved during this term. ByWriters is the part of them that
	// their own writers moved.
	Moves     uint64 `json:"moves"`
	ByWriters uint64 `json:"moves_by_writers"`
	// Emptying lists the nodes that are draining, have failed or have lost their disk.
	Emptying    []Emptying `json:"emptying,omitempty"`
	Rebalancing Work       `json:"rebalancing,omitzero"`
	// Replanning means that the leader has yet to plan the rest of an earlier leader's rebalance.
	Replanning bool `json:"replanning,omitempty"`
	// Dropped counts the moves of the latest rebalance that this leader has given up.
	Dropped int `json:"rebalance_dropped,omitempty"`
	// CutShort says why the latest rebalance leaves work undone. It is empty if it leaves none.
	CutShort string `json:"rebalance_cut_short,omitempty"`
	// Running has the HTTP addresses of some nodes that answer; see wire.Orders.
	Running []string `json:"running,omitempty"`
}

// Work describes logs that have yet to move.
type Work struct {
	Logs  int    `json:"logs"`
	Bytes uint64 `json:"bytes"` // unarchived, when the logs were found
	// Blocked counts the logs whose last move has failed. Stuck counts the part of them that has
	// nowhere to go. Blockers names the first few.
	Blocked  int       `json:"blocked"`
	Stuck    int       `json:"stuck"`
	Blockers []Blocker `json:"blockers,omitempty"`
}

// Blocker is a log that cannot move.
type Blocker struct {
	Log string `json:"log"`
	Why string `json:"why"`
}

// maxBlockers bounds each list of blockers.
const maxBlockers = 20

// Emptying is the progress of moving all logs off a node, or off its former disk.
type Emptying struct {
	Node protocol.NodeID `json:"node"`
	Work
	// Done means that no log's metadata names the node any more.
	Done bool `json:"done"`
}

func (w *Work) add(t *task) {
	w.Logs, w.Bytes = w.Logs+1, w.Bytes+t.bytes
	if t.why == "" {
		return
	}
	if w.Blocked++; t.parked {
		w.Stuck++
	}
	// Keep the first names in order, so that the list does not change from one report to the next.
	i, _ := slices.BinarySearchFunc(w.Blockers, t.name, func(b Blocker, name string) int {
		return cmp.Compare(b.Log, name)
	})
	if i < maxBlockers {
		w.Blockers = slices.Insert(w.Blockers, i, Blocker{t.name, t.why})
		w.Blockers = w.Blockers[:min(len(w.Blockers), maxBlockers)]
	}
}

// Status returns the leader's latest status. Leader is empty if that is too old to be trusted.
func (h *Healer) Status() Status {
	if _, l := h.current(); l != nil {
		return l.status()
	}
	s, age := h.board.latest()
	if age > h.cfg.term() {
		return Status{Waiting: h.cfg.judge(h.host.Peers()).waiting}
	}
	return s
}

// status summarizes the tasks.
func (l *leader) status() Status {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := Status{
		Leader: l.self.Holder, Term: l.term, Waiting: l.waiting, ReplaceAfterMS: l.cfg.ReplaceAfter.Milliseconds(),
		Scanning: l.scanned < l.wantedScan, Moves: l.moves, ByWriters: l.byWriters, Replanning: l.replanning,
		Dropped: l.dropped, CutShort: l.cutShort,
	}
	for _, p := range l.peers {
		if p.Answers && p.State == meta.Active && len(s.Running) < maxRunning {
			s.Running = append(s.Running, p.HTTP)
		}
	}
	if l.summaryScan != l.wantedScan || time.Now().After(l.summaryUntil) {
		l.summarize()
	}
	s.Work = l.summary.Work
	s.Rebalancing = l.summary.Rebalancing
	s.Emptying = l.summary.Emptying
	return s
}

// summarize renews l.summary. Callers hold mu.
func (l *leader) summarize() {
	var s Status
	opening := false // a log that is being opened may end up on any node
	byNode := map[protocol.NodeID]*Work{}
	for _, p := range l.peers {
		if p.State == meta.Draining || p.State == meta.Active && (p.Failed || p.Successor != "") {
			byNode[p.ID] = new(Work)
		}
	}
	for _, t := range l.tasks {
		if opening = opening || t.opening(); !t.misplaced {
			continue
		}
		if s.add(t); t.planned != nil {
			s.Rebalancing.add(t)
		}
		if t.unusable {
			for _, w := range byNode {
				w.add(t)
			}
			continue
		}
		for _, id := range l.unwanted(t) {
			if byNode[id] == nil {
				byNode[id] = new(Work)
			}
			byNode[id].add(t)
		}
	}
	for id, w := range byNode {
		current := l.scanned == l.wantedScan && len(l.outdated) == 0
		s.Emptying = append(s.Emptying, Emptying{id, *w, w.Logs == 0 && current && !opening})
	}
	slices.SortFunc(s.Emptying, func(a, b Emptying) int { return cmp.Compare(a.Node, b.Node) })
	l.summary = s
	l.summaryScan = l.wantedScan
	l.summaryUntil = l.rest()
}

// maxRunning bounds Status.Running.
const maxRunning = 8

// unwanted returns the nodes that a log must leave, including those that an order in flight would
// still take it to. Callers hold mu.
func (l *leader) unwanted(t *task) (ids []protocol.NodeID) {
	nodes := l.nodesFor(t.id)
	for _, m := range slices.Concat(t.Ensemble, t.ordered) {
		i := l.peerIndex(m.Incarnation)
		if (i < 0 || nodes[i].Condition >= placement.Leaving) && !slices.Contains(ids, m.Node) {
			ids = append(ids, m.Node)
		}
	}
	return ids
}

// peerIndex returns the index in l.peers of the node with an incarnation, or -1. Callers hold mu.
func (l *leader) peerIndex(inc protocol.Incarnation) int {
	for i := range l.peers {
		if l.peers[i].Incarnation == inc {
			return i
		}
	}
	return -1
}

// rounded formats a duration for people.
func rounded(d time.Duration) time.Duration {
	if d >= time.Second {
		return d.Round(time.Second)
	}
	return d.Round(time.Millisecond)
}
