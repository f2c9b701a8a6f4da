package dashboard

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/cluster/protection"
)

// This file presents the cluster's assessment (package health). It judges nothing itself.

// Protection is the protection of all logs.
type Protection struct {
	// Known is false while there is no assessment, or while it counts on a node that does not
	// answer. The summary may then be better than the truth. The next assessment settles that
	// within seconds.
	Known bool `json:"known"`
	protection.Summary
	BelowForMS int64 `json:"below_profile_for_ms,omitempty"` // the longest of any log
}

// Risk says what is wrong with a log.
type Risk struct {
	Level Level  `json:"level"`
	Down  bool   `json:"down,omitempty"` // the log cannot commit
	Why   string `json:"why"`
	Bytes uint64 `json:"bytes"` // committed, not archived, and on less than a write quorum
}

// compareRisk orders the worse risk first. The zero Risk is none.
func compareRisk(a, b *Risk) int {
	grade := func(r *Risk) int {
		switch {
		case r.Down:
			return 3
		case r.Level == Bad:
			return 2
		case r.Level != "":
			return 1
		}
		return 0
	}
	return cmp.Or(cmp.Compare(grade(b), grade(a)), cmp.Compare(b.Bytes, a.Bytes))
}

var levels = map[health.Severity]Level{
	health.Critical: Bad, health.Warning: Warning, health.Notice: Warning, health.OK: Good,
}

// present adds an assessment, which may be nil, to a view that has its nodes.
func (v *View) present(a *health.Assessment) {
	v.Headline = Headline{Unknown, "It is not yet known whether anything is at risk.", []string{}}
	h := &v.Headline
	v.keepTrueCountdowns(a)
	silent := false
	for _, n := range v.Nodes {
		if !n.Answers && (a == nil || a.ByNode[n.Name] != nil || a.Count(health.NodeAbsent) == 0) {
			h.Notes = append(h.Notes, fmt.Sprintf("Node %s does not answer.", n.Name))
			silent = true
		}
	}
	if a == nil {
		return
	}
	shown := *a
	shown.ByNode = nil
	v.Health = &shown
	v.Protection = Protection{!silent, a.Protection, a.BelowForMS}
	if !silent || a.Severity == health.Critical {
		h.Level = cmp.Or(levels[a.Severity], Warning)
		h.Sentence = cmp.Or(a.Lead, a.Headline())
	}
	for _, f := range a.Findings {
		isInLead := f.Kind == health.NodeAbsent && h.Sentence == a.Lead
		if !isInLead && !strings.Contains(h.Sentence, f.Text) {
			h.Notes = append(h.Notes, f.Text)
		}
	}
	h.Notes = append(h.Notes, a.StoreNotes()...)
	if !silent && a.Margins != "" {
		h.Notes = append(h.Notes, a.Margins)
	}
	if a.Unopened > 0 {
		h.Notes = append(h.Notes, a.UnopenedSentence())
	}
	if a.BelowForMS >= 1000 {
		h.Notes = append(h.Notes, fmt.Sprintf("The first log fell below its profile %v ago.",
			time.Duration(a.BelowForMS/1000)*time.Second))
	}
	h.Notes = slices.Concat(h.Notes, replacements(v.Nodes), v.Healing.notes())
	for _, m := range a.Mirrors {
		h.Notes = append(h.Notes, m.Sentence())
	}
}

// keepTrueCountdowns drops those that would end in no replacement. The assessment may be nil.
func (v *View) keepTrueCountdowns(a *health.Assessment) {
	for i := range v.Nodes {
		if n := &v.Nodes[i]; a == nil || !slices.Contains(a.Replaceable, n.Name) {
			n.ReplaceInMS = 0
		}
	}
}

// replacements counts down to the first node that the healer will give up.
func replacements(nodes []NodeView) []string {
	due := slices.DeleteFunc(slices.Clone(nodes), func(n NodeView) bool { return n.ReplaceInMS == 0 })
	if len(due) == 0 {
		return nil
	}
	n := slices.MinFunc(due, func(a, b NodeView) int { return cmp.Compare(a.ReplaceInMS, b.ReplaceInMS) })
	return []string{fmt.Sprintf("Unless node %s returns, the healer replaces it in %v.", n.Name,
		time.Duration((n.ReplaceInMS+999)/1000)*time.Second)}
}
