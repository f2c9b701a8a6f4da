package archivecheck

import (
	"cmp"
	"slices"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Node is what one registered node has said when it was asked.
type Node struct {
	Incarnation string // as it is registered
	Retired     bool
	Answers     bool
	Problem     string                     // empty for a healthy node
	LogsByID    map[string]*node.LogStatus // nil without a valid reply
}

// Nodes holds the registered nodes by their names.
type Nodes map[string]*Node

// holes classifies the LSN ranges that are absent from a log's archive.
type holes struct {
	missing []protocol.Range // a node considers them archived, or all nodes reply and none stores them
	pending []protocol.Range // a node stores them, and no node considers them archived
	unknown []protocol.Range // only a node that did not reply could store them
	silent  []string         // nodes that gave no complete report, each with the reason
	young   bool             // a missing or unknown range is above every LSN that the nodes reported
}

// archivedThrough returns the highest archived-through LSN that any node reports for a log.
func archivedThrough(nodes Nodes, info *btrlog.LogInfo) (through protocol.LSN) {
	id := protocol.LogID(info.ID).String()
	for _, n := range nodes {
		if l := n.LogsByID[id]; l != nil {
			through = max(through, l.ArchivedThrough)
		}
	}
	return through
}

// explain classifies the gaps in a log's archive. The caller must first query the nodes, then list
// the archive, and then read info.
//
// A node may drop a record as soon as any node considers it archived. A gap at or below
// archived-through therefore counts as missing, even if some node still stores the records. Above
// that point, explain applies a reader's rules: it counts only the log's ensemble and ignores void
// copies.
func explain(nodes Nodes, info *btrlog.LogInfo, gaps []protocol.Range) (h holes) {
	through := archivedThrough(nodes, info)
	var open []protocol.Range // not explained so far
	h.missing, open = splitRanges(gaps, protocol.Range{From: 1, To: through})
	id := protocol.LogID(info.ID).String()
	known, answered := through, false
	var unreported []protocol.Range
	for _, m := range info.Nodes {
		n, why := memberOf(m, nodes)
		var s *node.LogStatus
		if n != nil {
			s = n.LogsByID[id]
		}
		switch {
		case n != nil && s == nil && n.Problem != "": // a shard that did not reply may store the log
			why = "sent an incomplete report: " + n.Problem
			fallthrough
		case n == nil:
			h.silent = append(h.silent, m.Name+" "+why)
			unreported = append(unreported, protocol.Range{From: 1, To: protocol.MaxLSN})
			continue
		}
		answered = true
		if s == nil {
			continue // the node stores nothing for this log
		}
		known = max(known, s.Committed, s.Highest)
		stored, more := storedBy(info, s)
		if more.From <= more.To {
			h.silent = append(h.silent, m.Name+" has more holes than it lists")
			unreported = append(unreported, more)
		}
		for _, r := range stored {
			var in []protocol.Range
			in, open = splitRanges(open, r)
			h.pending = append(h.pending, in...)
		}
	}
	for _, r := range unreported {
		var in []protocol.Range
		in, open = splitRanges(open, r)
		h.unknown = append(h.unknown, in...)
	}
	h.missing = joinedRanges(append(h.missing, open...))
	h.pending, h.unknown = joinedRanges(h.pending), joinedRanges(h.unknown)
	if answered {
		for _, r := range slices.Concat(h.missing, h.unknown) {
			h.young = h.young || r.To > known
		}
	}
	return h
}

// storedBy returns the ranges that a node stores above its archived-through LSN. A node reports
// only a limited number of holes, so the result named more is the range that its report does not
// cover.
func storedBy(info *btrlog.LogInfo, s *node.LogStatus) (stored []protocol.Range, more protocol.Range) {
	more.From = 1 // none
	if len(info.History) > 0 && s.Activated < protocol.Epoch(info.History[0].Epoch) {
		// The node's copies predate the epoch history in the metadata, so any of them may be void.
		return nil, more
	}
	top := min(s.Highest, voidFrom(info.History, s.Activated)-1) // higher copies are void
	if n := len(s.Missing); n >= protocol.MaxMissing && s.Missing[n-1].To < top {
		more = protocol.Range{From: s.Missing[n-1].To + 1, To: top}
		top = s.Missing[n-1].To
	}
	if s.ArchivedThrough >= top {
		return nil, more
	}
	stored = []protocol.Range{{From: s.ArchivedThrough + 1, To: top}}
	for _, r := range slices.Concat(s.Missing, s.Damaged) { // damaged records do not count as pending
		_, stored = splitRanges(stored, r)
	}
	return stored, more
}

// splitRanges splits ranges into the parts inside r and the parts outside r, preserving order.
func splitRanges(ranges []protocol.Range, r protocol.Range) (in, out []protocol.Range) {
	for _, x := range ranges {
		if before := (protocol.Range{From: x.From, To: min(x.To, r.From-1)}); before.From <= before.To {
			out = append(out, before)
		}
		if both := (protocol.Range{From: max(x.From, r.From), To: min(x.To, r.To)}); both.From <= both.To {
			in = append(in, both)
		}
		if after := (protocol.Range{From: max(x.From, r.To+1), To: x.To}); after.From <= after.To {
			out = append(out, after)
		}
	}
	return in, out
}

// joinedRanges sorts disjoint ranges and joins those that touch.
func joinedRanges(rs []protocol.Range) []protocol.Range {
	slices.SortFunc(rs, func(a, b protocol.Range) int { return cmp.Compare(a.From, b.From) })
	out := rs[:0]
	for _, r := range rs {
		if n := len(out); n > 0 && r.From == out[n-1].To+1 {
			out[n-1].To = r.To
		} else {
			out = append(out, r)
		}
	}
	return out
}

// memberOf returns the report of ensemble member m. If the node does not count for the log,
// memberOf returns nil and the reason.
func memberOf(m btrlog.NodeInfo, nodes Nodes) (*Node, string) {
	n := nodes[m.Name]
	switch {
	case n == nil:
		return nil, "is not registered"
	case n.Incarnation != protocol.Incarnation(m.Incarnation).String():
		return nil, "has a replaced disk"
	case n.Retired:
		return nil, "is retired"
	case !n.Answers:
		return nil, "does not answer"
	}
	return n, ""
}

// voidFrom returns the first LSN of the first epoch after the given activated epoch. A node that
// has not activated a later epoch has only void copies from that LSN on.
func voidFrom(history []btrlog.EpochStart, activated protocol.Epoch) protocol.LSN {
	for _, h := range history {
		if protocol.Epoch(h.Epoch) > activated {
			return protocol.LSN(h.Start)
		}
	}
	return protocol.MaxLSN + 1
}
