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
	// Unarchived counts the logs that have committed records outside the archive.
	Unarchived int `json:"logs_with_unarchived_records"`
	Below      int `json:"logs_below_profile"`
	// WithoutQuorum counts the logs that accept no appends.
	WithoutQuorum int `json:"logs_without_quorum"`
	// BlockedByZoneLoss counts the logs that should keep accepting appends after the loss of any
	// one zone, and would not.
	BlockedByZoneLoss int    `json:"logs_blocked_by_zone_loss"`
	AtRiskBytes       uint64 `json:"bytes_below_quorum"`
}

// Add adds n logs that have the same goal and result. r.AtRiskBytes is their total.
func (s *Summary) Add(g placement.Goal, r *Result, n int) {
	if s.Logs == 0 {
		s.Data, s.Appends = r.Data, r.Appends
	}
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
	if appendsWithoutZone(g) && r.Appends.Zones < 1 {
		s.BlockedByZoneLoss += n
	}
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
// It then gives each margin a sentence of its own, because the two may stem from different logs.
func (s *Summary) Sentence() string {
	some := func(n int, one, many string) string {
		if n == 1 {
			many = one
		}
		return fmt.Sprintf("%d of %s %s.", n, count(s.Logs, "log"), many)
	}
	var parts []string
	switch {
	case s.Logs == 0:
		return "No log has been written yet."
	case s.WithoutQuorum > 0:
		parts = append(parts, some(s.WithoutQuorum, "accepts no appends", "accept no appends"))
	case s.Below > 0:
		parts = append(parts, some(s.Below, "is below its profile", "are below their profile"))
	case s.Data.Nodes != Gone:
		return s.allWell()
	}
	switch {
	case s.Data.Nodes == Gone:
		return strings.Join(append(parts, "Some committed records may be on no node that answers."), " ")
	case s.Unarchived == 0:
		parts = append(parts, "All records are archived, so no failure of nodes can lose data.")
	case s.Data.Nodes == 0 && s.Appends.Nodes == 0:
		return parts[0] + " If one more node fails, data may be lost and appends may stop."
	case s.Data.Nodes == 0:
		parts = append(parts, "If one more node fails, data may be lost.")
	default:
		parts = append(parts, "Every log can still lose "+s.Data.String()+" without losing data.")
	}
	switch {
	case s.WithoutQuorum > 0:
	case s.Appends.Nodes == 0:
		parts = append(parts, "If one more node fails, appends may stop.")
	default:
		parts = append(parts, "Every log can still lose "+s.Appends.String()+" without stopping appends.")
	}
	return strings.Join(parts, " ")
}

// allWell is the sentence for logs that all meet their profile.
func (s *Summary) allWell() string {
	all, data := fmt.Sprintf("All %d logs", s.Logs), s.Data.String()+" without losing data"
	if s.Logs == 1 {
		all = "The only log"
	}
	if s.Unarchived == 0 {
		data = "any nodes without losing data (all records are archived)"
	}
	return fmt.Sprintf("%s can lose %s, and %v without stopping appends.", all, data, s.Appends)
}

// String returns, for example, "2 nodes or 1 zone".
func (m Margin) String() string {
	switch {
	case m.Nodes <= 0:
		return "no node"
	case m.Zones <= 0:
		return count(m.Nodes, "node") + " but no zone"
	}
	return count(m.Nodes, "node") + " or " + count(m.Zones, "zone")
}
