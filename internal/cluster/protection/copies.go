package protection

import (
	"slices"
	"sort"

	"github.com/btrlog/btrlog/internal/protocol"
)

// copies says where the committed, unarchived records of a log are.
type copies struct {
	holders     []set // the distinct sets of members that store a record
	lacks       [protocol.MaxEnsemble]lack
	atRiskBytes uint64
	top         protocol.LSN
}

// lack summarizes the committed records that one member lacks.
type lack struct {
	first  protocol.Range
	last   protocol.LSN
	ranges int
}

func (l *lack) add(r protocol.Range) {
	if l.ranges == 0 || l.last+1 != r.From {
		l.ranges++
	}
	if l.ranges == 1 {
		if l.first.To = r.To; l.first.From == 0 {
			l.first.From = r.From
		}
	}
	l.last = r.To
}

// countCopies visits the log's unarchived records in runs that all members treat alike. Only the
// members in the set "answering" count as holders.
func countCopies(l *Log, answering set) (c copies) {
	archived, committed := extentOf(l)
	c.top = committed
	valid := make([][]protocol.Range, len(l.Members))
	damaged := make([][]protocol.Range, len(l.Members))
	cuts := []protocol.LSN{archived + 1, committed + 1, protocol.MaxLSN + 1, l.History.Last().Start}
	cutAt := func(ranges []protocol.Range) {
		for _, r := range ranges {
			cuts = append(cuts, r.From, r.To+1)
		}
	}
	for i := range l.Members {
		if m := &l.Members[i]; m.Absent == "" {
			valid[i], damaged[i] = m.valid(l.History), merged(slices.Clone(m.Damaged))
			cutAt(valid[i])
			cutAt(damaged[i])
			cuts = append(cuts, m.unknownFrom())
			if n := len(valid[i]); n > 0 {
				c.top = max(c.top, valid[i][n-1].To)
			}
		}
	}
	cutAt(l.Lost)
	through := c.top
	if l.Through != nil {
		through = min(through, *l.Through)
	}
	cuts = append(cuts, through+1, c.top+1)
	slices.Sort(cuts)
	cuts = slices.Compact(cuts)
	size, whole := recordSize(l), intact(l)
	for k := 0; k+1 < len(cuts); k++ {
		run := protocol.Range{From: cuts[k], To: cuts[k+1] - 1}
		if run.From <= archived || covers(l.Lost, run.From) || run.From > through && run.From <= c.top {
			continue
		}
		var have, may set // may: the members that can have acknowledged the run
		for i := range l.Members {
			switch m := &l.Members[i]; {
			case m.Absent != "" || m.Unsure || covers(damaged[i], run.From):
				may |= 1 << i
			case covers(valid[i], run.From):
				have |= 1 << i
			case run.From >= m.unknownFrom() || l.Memory && run.From <= c.top: // a restart empties memory
				may |= 1 << i
			}
		}
		if run.From > committed && (have|may).size() < l.Qw {
			break // records commit in order, so no later one is committed either
		}
		// An open leaves each committed record in the archive or on a write quorum (P6). So a
		// record that a read quorum lacks is archived, even if no node has listed the archive
		// since.
		if run.From < l.History.Last().Start && (whole&^have).size() > len(l.Members)-l.Qw {
			continue
		}
		c.add(run, have&answering, l.Qw, size)
	}
	if len(c.holders) == 0 && committed > max(through, archived) {
		c.holders = append(c.holders, answering) // the excluded records are not archived
	}
	return c
}

// add notes a run of records that are or may be committed.
func (c *copies) add(run protocol.Range, have set, qw int, recordBytes float64) {
	if !slices.Contains(c.holders, have) {
		c.holders = append(c.holders, have)
	}
	if run.From > c.top {
		return // no member that answers knows whether these records exist
	}
	if have.size() < qw {
		c.atRiskBytes += uint64(min(float64(run.To-run.From+1)*recordBytes+0.5, 1<<50))
	}
	for i := range c.lacks {
		if !have.has(i) {
			c.lacks[i].add(run)
		}
	}
}

// extentOf returns how far the log is known to be archived or trimmed, and committed.
func extentOf(l *Log) (archived, committed protocol.LSN) {
	archived = max(max(l.TrimBefore, l.History.Floor(), 1)-1, l.Archived)
	committed = max(l.History.Last().Start, 1) - 1
	for i := range l.Members {
		if m := &l.Members[i]; m.Absent == "" {
			archived, committed = max(archived, m.Archived), max(committed, m.Committed)
		}
	}
	return archived, max(committed, archived)
}

// intact returns the members that still have every copy that they had when the last open ended.
func intact(l *Log) (s set) {
	for i := range l.Members {
		m := &l.Members[i]
		if !l.Memory && m.Current && m.Absent == "" && !m.Unsure && !m.Partial && m.DoubtFrom == 0 &&
			len(m.Damaged) == 0 {
			s |= 1 << i
		}
	}
	return s
}

// recordSize returns the mean size of the stored records in bytes.
func recordSize(l *Log) float64 {
	var bytes, records float64
	for i := range l.Members {
		if m := &l.Members[i]; m.Absent == "" {
			bytes += float64(m.Bytes)
			for _, e := range m.Held {
				records += float64(e.To - e.From + 1)
			}
		}
	}
	return bytes / max(records, 1)
}

// valid returns the LSNs of which the node has a copy that is not void (P8), in ascending order.
func (r *Report) valid(h protocol.History) []protocol.Range {
	out := make([]protocol.Range, 0, len(r.Held))
	for _, e := range r.Held {
		if to := min(e.To, h.VoidFrom(e.Label)-1); e.From <= to {
			out = append(out, protocol.Range{From: e.From, To: to})
		}
	}
	return merged(out)
}

// unknownFrom returns the first LSN that the node may have acknowledged without listing it.
func (r *Report) unknownFrom() protocol.LSN {
	from := protocol.MaxLSN + 1
	if r.DoubtFrom != 0 {
		from = r.DoubtFrom
	}
	if r.Partial && len(r.Held) > 0 {
		from = min(from, r.Held[len(r.Held)-1].To+1)
	}
	return from
}

// abstainsOn reports whether the node can neither deliver x nor call it absent (P3).
func (r *Report) abstainsOn(x protocol.LSN) bool {
	return slices.ContainsFunc(r.Damaged, func(d protocol.Range) bool { return d.From <= x && x <= d.To })
}

// merged sorts ranges in place and joins those that touch.
func merged(ranges []protocol.Range) []protocol.Range {
	sort.Slice(ranges, func(i, j int) bool { return ranges[i].From < ranges[j].From })
	out := ranges[:0]
	for _, r := range ranges {
		if n := len(out); n > 0 && r.From <= out[n-1].To+1 {
			out[n-1].To = max(out[n-1].To, r.To)
		} else {
			out = append(out, r)
		}
	}
	return out
}

// covers reports whether x is in one of the ranges, which are ascending and disjoint.
func covers(ranges []protocol.Range, x protocol.LSN) bool {
	i := sort.Search(len(ranges), func(i int) bool { return ranges[i].To >= x })
	return i < len(ranges) && ranges[i].From <= x
}
