package dashboard

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/cluster/protection"
)

// Protection is the protection of all logs that have a node that answers.
type Protection struct {
	// Known is false while a node counts on another node that does not answer. The summary may then
	// be better than the truth. Heartbeats settle that within seconds.
	Known bool `json:"known"`
	protection.Summary
	BelowForMS int64 `json:"below_profile_for_ms,omitempty"` // the longest of any log
}

// NodeProtection is a node's own view of the protection of its logs.
type NodeProtection struct {
	// All covers every log of the node. Led covers the logs whose first living node is this one, so
	// that a sum over all nodes counts each log once.
	All, Led   protection.Summary
	BelowForMS int64
	Relied     []string // the nodes that the view takes to be running
	Partial    bool     // some logs are left out, because a shard or a peer is not known yet
}

// Risk says why a log is below its profile.
type Risk struct {
	Level Level  `json:"level"`
	Why   string `json:"why"`
	Bytes uint64 `json:"bytes"` // committed, not archived, and on less than a write quorum
}

// compareRisk orders the worse risk first. The zero Risk is none.
func compareRisk(a, b *Risk) int {
	grade := func(r *Risk) (int, uint64) {
		switch {
		case r.Level == "":
			return 0, 0
		case r.Level == Bad:
			return 2, r.Bytes
		}
		return 1, r.Bytes
	}
	gradeA, bytesA := grade(a)
	gradeB, bytesB := grade(b)
	return cmp.Or(cmp.Compare(gradeB, gradeA), cmp.Compare(bytesB, bytesA))
}

// protectionOf joins the views of the nodes that answer. Only a node itself knows that it is full
// or lacks records, so each margin is the smallest of any node, and no count is lower than that of
// any node.
func protectionOf(reports []*Report) Protection {
	p := Protection{Known: len(reports) > 0}
	answers := make(map[string]bool)
	for _, r := range reports {
		answers[r.Node] = true
	}
	var most protection.Summary
	for _, r := range reports {
		all, led := &r.Protection.All, &r.Protection.Led
		p.Known = p.Known && !r.Protection.Partial &&
			!slices.ContainsFunc(r.Protection.Relied, func(n string) bool { return !answers[n] })
		p.BelowForMS = max(p.BelowForMS, r.Protection.BelowForMS)
		if all.Logs == 0 {
			continue
		}
		if most.Logs == 0 {
			p.Data, p.Appends = all.Data, all.Appends
		}
		if all.Unarchived > 0 && most.Unarchived == 0 { // see protection.Summary.Data
			p.Data = all.Data
		} else if all.Unarchived > 0 || most.Unarchived == 0 {
			p.Data = p.Data.Min(all.Data)
		}
		p.Appends = p.Appends.Min(all.Appends)
		JoinCounts(&p.Summary, led, Sum)
		JoinCounts(&most, all, highest)
	}
	JoinCounts(&p.Summary, &most, highest)
	return p
}

// Sum adds two counts, for JoinCounts.
func Sum(a, b uint64) uint64 { return a + b }

func highest(a, b uint64) uint64 { return max(a, b) }

// JoinCounts combines each count of s with the same count of o. It leaves the margins alone.
func JoinCounts(s, o *protection.Summary, join func(a, b uint64) uint64) {
	count := func(a *int, b int) { *a = int(join(uint64(*a), uint64(b))) }
	count(&s.Logs, o.Logs)
	count(&s.Unarchived, o.Unarchived)
	count(&s.Below, o.Below)
	count(&s.WithoutQuorum, o.WithoutQuorum)
	count(&s.BlockedByZoneLoss, o.BlockedByZoneLoss)
	s.AtRiskBytes = join(s.AtRiskBytes, o.AtRiskBytes)
}

// headlineOf states the worst fact first. The level is Good only if every node is up.
func headlineOf(v *View) Headline {
	p := &v.Protection
	troubles, silent := nodeTroubles(v.Nodes)
	h := Headline{Level: Warning, Notes: []string{}}
	some := func(n int, one, many string) string {
		if n == 1 {
			many = one
		}
		if p.Logs == 1 {
			return "The only log " + many + "."
		}
		return fmt.Sprintf("%s of %s logs %s.", grouped(n), grouped(p.Logs), many)
	}
	switch {
	case p.Logs > 0 && p.Data.Nodes == protection.Gone:
		h.Level, h.Sentence = Bad, "Some committed records may be on no node that answers."
	case p.WithoutQuorum > 0:
		h.Level, h.Sentence = Bad, some(p.WithoutQuorum, "accepts no appends", "accept no appends")
	case !p.Known:
		h.Level, h.Sentence = Unknown, "It is not yet known whether anything is at risk."
	case p.AtRiskBytes > 0:
		h.Sentence = "Some committed records are on less than a quorum of nodes."
	case p.Below > 0:
		h.Sentence = some(p.Below, "is below its profile", "are below their profile")
	case p.Unarchived > 0 && p.Data.Nodes == 0:
		h.Sentence = "Some logs would lose data with one node."
	case len(troubles) > 0:
		h.Sentence = "No log is known to be at risk, but not every node is in service."
	case v.Healing.troubled():
		h.Sentence = "No log is known to be at risk, but the healer is held up."
	default:
		h.Level, h.Sentence = Good, "Nothing is at risk."
	}
	if len(troubles) > 0 {
		h.Notes = append(h.Notes, strings.Join(troubles, " "))
	}
	switch {
	case !p.Known, h.Level == Bad, p.Logs == 0 && silent > 0:
	case p.Below == 0:
		h.Notes = append(h.Notes, strings.Replace(p.Sentence(), strconv.Itoa(p.Logs), grouped(p.Logs), 1))
	case p.BelowForMS >= 1000:
		h.Notes = append(h.Notes, fmt.Sprintf("The first log fell below its profile %v ago.",
			time.Duration(p.BelowForMS/1000)*time.Second))
	}
	if p.Known && p.BlockedByZoneLoss > 0 {
		h.Notes = append(h.Notes, some(p.BlockedByZoneLoss, "would stop with a zone", "would stop with a zone"))
	}
	h.Notes = append(h.Notes, v.Healing.notes()...)
	if silent > 0 {
		h.Notes = append(h.Notes, "A log is not counted here if none of its nodes answers.")
	}
	return h
}

// nodeTroubles returns a sentence for each state other than up, and counts the silent nodes.
func nodeTroubles(nodes []NodeView) (sentences []string, silent int) {
	names := make(map[string][]string)
	for _, n := range nodes {
		if names[n.State] = append(names[n.State], n.Name); !n.Answers {
			silent++
		}
	}
	for _, s := range []struct{ state, one, many string }{
		{"failed", "has failed", "have failed"}, {"down", "is down", "are down"},
		{"unknown", "does not answer", "do not answer"}, {"stopped", "is stopped", "are stopped"},
		{"not ready", "is not ready", "are not ready"}, {"draining", "is draining", "are draining"},
	} {
		switch list := names[s.state]; {
		case len(list) == 1:
			sentences = append(sentences, fmt.Sprintf("Node %s %s.", list[0], s.one))
		case len(list) > 6:
			sentences = append(sentences, fmt.Sprintf("%d nodes %s.", len(list), s.many))
		case len(list) > 1:
			sentences = append(sentences, fmt.Sprintf("Nodes %s %s.", strings.Join(list, ", "), s.many))
		}
	}
	return sentences, silent
}

// grouped formats a count with thousands separators.
func grouped(n int) string {
	if n < 1000 {
		return strconv.Itoa(n)
	}
	return fmt.Sprintf("%s,%03d", grouped(n/1000), n%1000)
}
