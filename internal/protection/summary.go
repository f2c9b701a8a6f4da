package protection

import (
	"fmt"
	"strings"

	"github.com/btrlog/btrlog/internal/placement"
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

// Sentence describes the summary in plain words.
func (s *Summary) Sentence() string {
	all := fmt.Sprintf("All %d logs", s.Logs)
	switch s.Logs {
	case 0:
		return "No log has been written yet."
	case 1:
		all = "The only log"
	}
	var parts []string
	some := func(n int, one, many string) {
		if n == 1 {
			many = one
		}
		parts = append(parts, fmt.Sprintf("%d of %s %s", n, count(s.Logs, "log"), many))
	}
	if s.WithoutQuorum > 0 {
		some(s.WithoutQuorum, "accepts no appends", "accept no appends")
	} else if s.Below > 0 {
		some(s.Below, "is below its profile", "are below their profile")
	}
	if len(parts) > 0 {
		all = strings.ToLower(all)
	}
	data := "can lose " + s.Data.String() + " without losing data"
	switch {
	case s.Data.Nodes == Gone:
		return strings.Join(append(parts, "some committed records may be on no node that answers"), ", and ") + "."
	case s.Unarchived == 0:
		data = "can lose any nodes without losing data (all records are archived)"
	}
	if s.WithoutQuorum == 0 {
		data += ", and " + s.Appends.String() + " without stopping appends"
	}
	return strings.Join(append(parts, all+" "+data), "; ") + "."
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
