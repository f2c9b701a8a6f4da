package mirror

import (
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// blindAfter is how long an ensemble waits for a silent node that could close a gap in the reports.
const blindAfter = 5 * time.Second

// coverage works out up to which time the nodes' reports show every commit. A commit reaches a
// write quorum, so the reports of a read quorum are enough. A node may thus be down or restart,
// and the idle logs still cost nothing. It reads no clock.
type coverage struct {
	nodes     map[protocol.NodeID]span
	ensembles map[ensembleKey]*ensemble
	// heard is when the latest poll that any node has answered was sent.
	heard time.Time
}

// span is the time for which a node's reports have no gap.
type span struct{ from, to time.Time }

type ensembleKey struct {
	id          string
	writeQuorum int
}

// ensemble stands for the logs that have the same nodes.
type ensemble struct {
	key     ensembleKey
	members protocol.Ensemble
	logs    int
	covered time.Time
}

func newCoverage() coverage {
	return coverage{nodes: map[protocol.NodeID]span{}, ensembles: map[ensembleKey]*ensemble{}}
}

// join returns the ensemble of a log, or nil if it has none. The log gets a round after the given
// time, so a new ensemble needs no earlier reports.
func (c *coverage) join(log *meta.LogRecord, members protocol.Ensemble, readAt time.Time) *ensemble {
	if log.ID == 0 || log.Ensemble == "" || log.Role.Kind != meta.Writable {
		return nil
	}
	key := ensembleKey{id: log.Ensemble, writeQuorum: log.Options.Qw}
	if c.ensembles[key] == nil {
		c.ensembles[key] = &ensemble{key: key, members: members, covered: readAt}
	}
	c.ensembles[key].logs++
	return c.ensembles[key]
}

func (c *coverage) leave(e *ensemble) {
	if e == nil {
		return
	}
	if e.logs <= 0 || c.ensembles[e.key] != e {
		panic("mirror: a log leaves an ensemble that it has not joined")
	}
	e.logs--
	if e.logs == 0 {
		delete(c.ensembles, e.key)
	}
}

// report notes a node's reply to a poll. If the reply is not complete, the node has reported
// nothing from before its arrival.
func (c *coverage) report(node protocol.NodeID, sent, arrived time.Time, complete bool) {
	s := span{from: c.nodes[node].from, to: sent}
	if !complete {
		s = span{from: arrived, to: arrived}
	}
	c.nodes[node] = s
	if sent.After(c.heard) {
		c.heard = sent
	}
}

// advance moves the ensembles on. It returns those that have a gap in their reports, although
// enough nodes answer now. The caller must give their logs a round, and then call resume.
func (c *coverage) advance(now time.Time) (blind []*ensemble) {
	for _, e := range c.ensembles {
		quorum := len(e.members) - e.key.writeQuorum + 1
		var ends []time.Time // of the nodes that have reported everything since e.covered
		answering := 0
		for _, m := range e.members {
			s, known := c.nodes[m.Node]
			if known && !s.from.After(e.covered) {
				ends = append(ends, s.to)
			}
			if known && now.Sub(s.to) < blindAfter/2 {
				answering++
			}
		}
		slices.SortFunc(ends, func(a, b time.Time) int { return b.Compare(a) })
		if len(ends) >= quorum && ends[quorum-1].After(e.covered) {
			e.covered = ends[quorum-1]
		}
		if answering >= quorum && (len(ends) < quorum || now.Sub(e.covered) > blindAfter) {
			blind = append(blind, e)
		}
	}
	return blind
}

func (e *ensemble) resume(now time.Time) { e.covered = now }

// all returns the time up to which the reports cover every log.
func (c *coverage) all() time.Time {
	covered := c.heard
	for _, e := range c.ensembles {
		if e.covered.Before(covered) {
			covered = e.covered
		}
	}
	return covered
}
