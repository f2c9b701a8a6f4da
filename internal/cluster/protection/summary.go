package protection

import (
	"fmt"
	"strings"

	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Summary is the protection of many logs. The zero value describes no logs.
type Summary struct {
	Logs int `json:"logs"`
	// Data and Appends are the smallest margins of any log. They mean nothing if Logs is zero. A
	// log whose records are all archived counts for Data only if that holds for every log.
	Data    Margin `json:"without_losing_data"`
	Appends Margin `json:"without_stopping_appends"`
	// Guaranteed is the smallest margin for data that also holds for the next commit of every log.
	Guaranteed Margin `json:"guaranteed_without_losing_data"`
	// Unarchived counts the logs that have committed records outside the archive.
	Unarchived int `json:"logs_with_unarchived_records"`
	Below      int `json:"logs_below_profile"`
	// WithoutQuorum counts the logs that accept no appends.
	WithoutQuorum int `json:"logs_without_quorum"`
	// BlockedByZoneLoss counts the logs that should keep accepting appends after the loss of any
	// one zone, and would not.
	BlockedByZoneLoss int    `json:"logs_blocked_by_zone_loss"`
	AtRiskBytes       uint64 `json:"bytes_below_quorum"`
	// Zoned means that some log has a node in a zone. Otherwise the margins in zones mean nothing.
	Zoned bool `json:"zoned,omitempty"`

	frail int // counts the logs that are Frail
}

// Add adds n logs that have the same goal and result. r.AtRiskBytes is their total.
func (s *Summary) Add(g placement.Goal, r *Result, n int) {
	if s.Logs == 0 {
		s.Data, s.Appends = r.Data, r.Appends
		s.Guaranteed = r.Guaranteed
	}
	s.Guaranteed = s.Guaranteed.Min(r.Guaranteed)
	switch {
	case !r.Archived && s.Unarchived == 0:
		s.Data = r.Data
	case !r.Archived || s.Unarchived == 0:
		s.Data = s.Data.Min(r.Data)
	}
	s.Logs, s.Appends, s.AtRiskBytes = s.Logs+n, s.Appends.Min(r.Appends), s.AtRiskBytes+r.AtRiskBytes
	if !r.Archived {
		s.Unarchived += n
	}
	if r.Below != "" {
		s.Below += n
	}
	if r.Appends.Nodes == Gone {
		s.WithoutQuorum += n
	}
	if r.BlockedByZoneLoss(g) {
		s.BlockedByZoneLoss += n
	}
	if r.Frail() {
		s.frail += n
	}
	s.Zoned = s.Zoned || r.Zoned
}

// Frail reports whether one failed node could lose the log's data or stop its appends.
func (r *Result) Frail() bool { return r.Guaranteed.Nodes <= 0 || r.Appends.Nodes <= 0 }

// BlockedByZoneLoss reports whether a log with this goal should keep accepting appends after the
// loss of any one zone, and would not.
func (r *Result) BlockedByZoneLoss(g placement.Goal) bool {
	return appendsWithoutZone(g) && r.Appends.Zones < 1
}

// appendsWithoutZone reports whether a log with this goal should accept appends while a zone is
// down. Without a profile, that is so if an even spread over its zones leaves a write quorum.
func appendsWithoutZone(g placement.Goal) bool {
	if g.Survive == protocol.NoProfile {
		return g.Zones > 1 && g.N-(g.N+g.Zones-1)/g.Zones >= g.Qw
	}
	return g.Survive == protocol.SurviveZone || g.Survive == protocol.SurviveZoneAndNode
}

// Sentence describes the summary in plain words. If some logs are in trouble, it counts them first.
func (s *Summary) Sentence() string {
	n, one, many := s.WithoutQuorum, "accepts no appends", "accept no appends"
	if n == 0 {
		n, one, many = s.Below, "is below its profile", "are below their profile"
	}
	if n == 1 {
		many = one
	}
	var parts []string
	if n > 0 {
		parts = append(parts, fmt.Sprintf("%s of %s %s.", Grouped(n), count(s.Logs, "log"), many))
	}
	if s.Logs > 0 && s.Data.Nodes == Gone {
		return strings.Join(append(parts, "Some committed records may be on no node that answers."), " ")
	}
	return strings.Join(append(parts, s.Margins("")), " ")
}

const allArchived = "All records so far are archived, so no failure of nodes can lose those."

// Margins says what further failures would do, or returns "" if records may be lost already. While
// logs are in trouble, each margin has a sentence of its own, because the two may stem from
// different logs. The margin for data is the guaranteed one. If the caller knows the logs that are
// Frail, it names them.
func (s *Summary) Margins(frailNames string) string {
	var data string
	switch {
	case s.Logs == 0:
		return "No log has been written yet."
	case s.Data.Nodes == Gone:
		return ""
	case s.WithoutQuorum == 0 && s.Below == 0:
		return s.allWell(frailNames)
	case s.Unarchived == 0 && s.WithoutQuorum > 0:
		data = allArchived
	case s.Guaranteed.Nodes <= 0 && s.Appends.Nodes == 0:
		return "If one more node fails, data may be lost and appends may stop."
	case s.Guaranteed.Nodes <= 0:
		data = "If one more node fails, data may be lost."
	default:
		data = "Every log can still lose " + s.Guaranteed.Words(s.Zoned) + " without losing data."
	}
	switch {
	case s.WithoutQuorum > 0:
		return data
	case s.Appends.Nodes == 0:
		return data + " If one more node fails, appends may stop."
	}
	return data + " Every log can still lose " + s.Appends.Words(s.Zoned) + " without stopping appends."
}

// allWell is the sentence for logs that all meet their profile.
func (s *Summary) allWell(frailNames string) string {
	all, appends := "All "+count(s.Logs, "log"), s.Appends.Words(false)+" without stopping appends."
	switch {
	case s.Logs == 1:
		all = "The only log"
	case s.frail == 0 || s.frail == s.Logs:
	case frailNames == "":
		all = "The weakest of " + count(s.Logs, "log")
	default:
		all = fmt.Sprintf("The weakest of %s (%s)", count(s.Logs, "log"), frailNames)
	}
	switch {
	case s.Zoned && s.Guaranteed.Nodes > 0 && s.Guaranteed.Zones == 0:
		appends += " If a whole zone fails, data may be lost and appends may stop."
	case s.Zoned && s.Appends.Nodes > 0 && s.Appends.Zones == 0:
		appends += " If a whole zone fails, appends may stop."
	}
	if s.Unarchived == 0 {
		appends += " " + allArchived
	}
	return fmt.Sprintf("%s can lose %s without losing data, and %s", all, s.Guaranteed.Words(false), appends)
}

// String returns, for example, "2 nodes or 1 zone".
func (m Margin) String() string { return m.Words(true) }

// Words is like String, but speaks of zones only if the nodes have any.
func (m Margin) Words(zoned bool) string {
	switch {
	case m.Nodes <= 0:
		return "no node"
	case m.Zones > 0:
		return count(m.Nodes, "node") + " or " + count(m.Zones, "zone")
	case zoned:
		return count(m.Nodes, "node") + " (but not a whole zone)"
	}
	return count(m.Nodes, "node")
}
