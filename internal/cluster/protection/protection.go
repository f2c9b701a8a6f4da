// Package protection computes how many failures a log can survive right now. It is pure: the
// cluster survey, the nodes and the simulator give it a log's metadata and what the log's nodes
// report. docs/MONITORING.md explains the results for operators.
//
// The results are never better than the truth:
//
//   - Copies are counted per record, over the committed records that are not archived.
//   - A record counts as committed unless the reports show that no write quorum has stored it.
//   - A copy counts only if it is not void, not damaged, and on a node that answers.
//   - A node that cannot tell where the log ends counts for no margin, because it cannot help to
//     open the log after the next failure.
//   - Nodes of one host fail together. A node without a zone may fail with any zone.
package protection

import (
	"fmt"
	"strings"

	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Log is the input of Assess.
type Log struct {
	// Goal is the protection that the log should have. A log without a profile is measured against
	// N, Qw and Zones.
	Goal placement.Goal
	// Qw is the write quorum of the recorded ensemble. It differs from Goal.Qw while the log runs
	// on fewer nodes than it should have.
	Qw int
	// Members is the recorded ensemble, with at most protocol.MaxEnsemble nodes.
	Members    []Member
	History    protocol.History
	TrimBefore protocol.LSN
	// Archived is an archived-through that a node outside Members reports. It may be zero.
	Archived protocol.LSN
	Lost     []protocol.Range // accepted losses, which no node is expected to store
	Memory   bool             // nodes acknowledge records before they are on disk
	// Stalled, if not empty, says why the log commits nothing although its members may be well.
	Stalled string
	// Through, if not nil, excludes the records above it. Reports of a busy log come from different
	// moments. To compare them, ask twice and pass the first Result.Top with the second reports.
	Through *protocol.LSN
}

// Member is one node of a log's ensemble, with what it reports about the log.
type Member struct {
	Node string
	Zone string // empty: in no zone
	Host string // empty: shares its host with no other node
	// Absent, if not empty, says why the node does not count, for example "does not answer" or
	// "has a replaced disk". Assess then ignores the node's Report.
	Absent string
	// Leaving asks what would hold if the node were stopped.
	Leaving bool
	// Current means that the node had activated the last epoch of History when it reported.
	Current bool
	Report
}

// Report is what a node says about one log. The zero value describes a healthy node that does not
// know the log.
type Report struct {
	Committed, Archived protocol.LSN
	Held                []protocol.Extent // the stored copies above Archived
	Bytes               uint64            // the size of those copies
	// Partial means that the node may store copies above the last extent of Held.
	Partial   bool
	Damaged   []protocol.Range
	DoubtFrom protocol.LSN // if not zero, the node may have lost any record from this LSN upward
	Unsure    bool         // the node does not serve the log until it has read the log's metadata
	Full      bool         // the node refuses appends for lack of space
}

// Margin says how many nodes may fail at once, and how many zones. The two are alternatives. Nodes
// of one host count as one. Both numbers are Gone if the harm is already done.
type Margin struct {
	Nodes int `json:"nodes"`
	Zones int `json:"zones"`
}

// Gone is the margin of a log that accepts no appends, or that may have a committed record on none
// of the nodes that answer.
const Gone = -1

// Min returns the smaller of each number.
func (m Margin) Min(o Margin) Margin { return Margin{min(m.Nodes, o.Nodes), min(m.Zones, o.Zones)} }

// Result is the protection of one log.
type Result struct {
	// Data is the margin without losing a committed record.
	Data Margin `json:"without_losing_data"`
	// Guaranteed is like Data, but also holds for the next commit, which only a write quorum may
	// have.
	Guaranteed Margin `json:"guaranteed_without_losing_data"`
	// Appends is the margin without stopping appends.
	Appends Margin `json:"without_stopping_appends"`
	// Archived means that no committed record depends on the nodes. Data then counts all hosts and
	// zones of the nodes that answer.
	Archived bool `json:"all_archived"`
	// CanOpen means that a read quorum answers and knows where the log ends.
	CanOpen bool `json:"can_open"`
	// Below says why the log is below its goal. It is empty if the log meets the goal.
	Below string `json:"below_profile,omitempty"`
	// Answering counts the members that answer. Copies counts those that store every committed
	// record that is not archived.
	Answering int `json:"answering"`
	Copies    int `json:"copies"`
	// Fewest is the number of copies of the record that has the fewest. It equals Answering if
	// Archived is set.
	Fewest int `json:"fewest_copies"`
	// AtRiskBytes estimates the size of the committed, unarchived records that have fewer than Qw
	// copies. It leaves out records that only absent nodes may know.
	AtRiskBytes uint64 `json:"bytes_below_quorum"`
	// Problems lists the members that are not complete, writable copies.
	Problems []Problem `json:"nodes"`
	// Top is the highest LSN that a member stores or knows to be committed.
	Top protocol.LSN `json:"-"`
	// Zoned means that a member is in a zone.
	Zoned bool `json:"-"`
}

// Why says why the log is below its goal, and what is wrong with its members. It may be empty.
func (r *Result) Why() string {
	var parts []string
	if r.Below != "" {
		parts = append(parts, r.Below)
	}
	for _, p := range r.Problems {
		parts = append(parts, p.Node+" "+p.Why)
	}
	return strings.Join(parts, "; ")
}

// Problem explains why a member is not a complete, writable copy of a log.
type Problem struct {
	Node string `json:"node"`
	Why  string `json:"why"`
	// Lags is true if the node answers but lacks records. The records may still be in flight.
	Lags bool `json:"lags,omitempty"`
}

// Assess computes the protection of a log that has an ensemble. It does not modify or retain l.
func Assess(l *Log) Result {
	d := domainsOf(l.Members)
	var answering, accepting, knowing set
	for i := range l.Members {
		m := &l.Members[i]
		if m.Absent != "" || m.Leaving {
			continue
		}
		answering |= 1 << i
		if !m.Unsure && !m.Full {
			accepting |= 1 << i
		}
		if !m.Unsure && m.DoubtFrom == 0 {
			knowing |= 1 << i
		}
	}
	c := countCopies(l, answering)
	for i := range l.Members {
		if l.Members[i].abstainsOn(c.top + 1) {
			knowing &^= 1 << i
		}
	}
	r := Result{
		Data:        Margin{d.hosts.touched(answering), d.zones.touched(answering)},
		Appends:     d.margin(accepting, l.Qw),
		Archived:    len(c.holders) == 0,
		CanOpen:     knowing.size() > len(l.Members)-l.Qw,
		Answering:   answering.size(),
		Fewest:      answering.size(),
		AtRiskBytes: c.atRiskBytes,
		Problems:    []Problem{},
		Top:         c.top,
		Zoned:       len(d.named) > 0,
	}
	if l.Stalled != "" {
		r.Appends = Margin{Gone, Gone}
	}
	for _, h := range c.holders {
		r.Data, r.Fewest = r.Data.Min(d.margin(h, 1)), min(r.Fewest, h.size())
	}
	if knowing != answering {
		r.countOnly(knowing, l, &d, accepting, c.holders)
	}
	r.Guaranteed = r.Data
	if r.Appends.Nodes != Gone {
		r.Guaranteed = r.Data.Min(d.marginOfAny(accepting, l.Qw, knowing))
	}
	for i := range l.Members {
		if answering.has(i) && c.lacks[i].ranges == 0 {
			r.Copies++
		}
		if p := problemOf(&l.Members[i], c.lacks[i], c.top); p.Why != "" {
			r.Problems = append(r.Problems, p)
		}
	}
	r.Below = below(l, &r, &d, accepting&knowing, c.holders)
	return r
}

// countOnly lowers the margins to those that the given members have alone. The others still store
// and accept records, so no margin becomes Gone through this.
func (r *Result) countOnly(members set, l *Log, d *domains, accepting set, holders []set) {
	lower := func(m, to Margin) Margin { return m.Min(Margin{Nodes: max(to.Nodes, 0), Zones: max(to.Zones, 0)}) }
	r.Appends = lower(r.Appends, d.margin(accepting&members, l.Qw))
	for _, h := range holders {
		r.Data = lower(r.Data, d.margin(h&members, 1))
	}
}

// UnknownEnd describes a member that has lost data, and has nothing left to repair.
const UnknownEnd = "cannot tell where the log ends, until the healer, a writer or 'btrlog log fence' opens it again"

func problemOf(m *Member, l lack, top protocol.LSN) Problem {
	p := Problem{Node: m.Node}
	switch {
	case m.Absent != "":
		p.Why = m.Absent
	case m.Leaving:
	case m.Unsure:
		p.Why = "has lost state and is reading the log's metadata"
	case l.ranges > 0:
		p.Why, p.Lags = fmt.Sprintf("lacks LSN %d", l.first.From), true
		if l.first.To > l.first.From {
			p.Why += fmt.Sprintf("..%d", l.first.To)
		}
		if l.ranges > 1 {
			p.Why += " and others"
		}
		if m.Full {
			p.Why = "is full and " + p.Why
		}
	case m.Full:
		p.Why = "is full"
	case m.DoubtFrom != 0:
		p.Why = fmt.Sprintf("may have lost records from LSN %d on", m.DoubtFrom)
	case m.abstainsOn(top + 1):
		p.Why = UnknownEnd
	}
	return p
}

// below explains why a log is below its goal, or returns "". The worst reason comes first.
func below(l *Log, r *Result, d *domains, accepting set, holders []set) string {
	switch {
	case !r.CanOpen:
		return fmt.Sprintf("cannot be opened, %s must answer", count(len(l.Members)-l.Qw+1, "node"))
	case r.Data.Nodes == Gone:
		return "has committed records on no node that answers"
	case l.Stalled != "":
		return "accepts no appends: " + l.Stalled
	case r.Appends.Nodes == Gone:
		return "accepts no appends"
	}
	profile := l.Goal.Survive
	if profile == protocol.NoProfile {
		return belowCounts(l, r, d, accepting)
	}
	// The next record will be on the accepting nodes at best, so an idle log is judged by them.
	for _, h := range append(holders, accepting) {
		switch m := d.margin(h, 1); {
		case m.Nodes < 1:
			return "would lose data with one more node"
		case profile != protocol.SurviveNode && m.Zones < 1:
			return "would lose data with a zone"
		case profile != protocol.SurviveNode && profile != protocol.SurviveZone && !d.survivesZoneAndNode(h):
			return "would lose data with a zone and one more node"
		}
	}
	switch {
	case profile == protocol.SurviveZoneAndNodeCheap: // every failure stops its appends
	case r.Appends.Nodes < 1:
		return "would stop with one more node"
	case profile != protocol.SurviveNode && r.Appends.Zones < 1:
		return "would stop with a zone"
	}
	return ""
}

// belowCounts measures a log without a profile. Such a log makes no promise about hosts.
func belowCounts(l *Log, r *Result, d *domains, accepting set) string {
	switch g := l.Goal; {
	case accepting.size() < g.N:
		return fmt.Sprintf("has %d of %s", accepting.size(), count(g.N, "node"))
	case r.Fewest < g.Qw:
		return fmt.Sprintf("has records on %s instead of %d", count(r.Fewest, "node"), g.Qw)
	case d.namedZones(accepting) < g.Zones:
		return fmt.Sprintf("spans %d of %s", d.namedZones(accepting), count(g.Zones, "zone"))
	}
	return ""
}

func count(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return Grouped(n) + " " + noun
}

// Grouped formats a count with thousands separators.
func Grouped(n int) string {
	if n < 1000 {
		return fmt.Sprint(n)
	}
	return fmt.Sprintf("%s,%03d", Grouped(n/1000), n%1000)
}
