package survey

import "github.com/btrlog/btrlog/internal/protocol"

// Rest describes the records of a log that only its nodes have.
type Rest struct {
	After protocol.LSN // the records up to here are archived
	Bytes uint64       // of one copy, with its framing
}

// Rest returns the figures of a node that has exactly one copy of each record from its archived LSN
// up to the tail, and knows that the log is archived or trimmed as far as the caller does. It
// returns false if there is none.
func (l *Log) Rest(archived, tail protocol.LSN) (Rest, bool) {
	for _, m := range l.input.Members {
		if m.Absent != "" || !m.Current || m.Partial || len(m.Damaged) > 0 || m.Archived < archived {
			continue
		}
		end, gapless := m.Archived, true
		for _, e := range m.Held {
			gapless = gapless && e.From == end+1
			end = e.To
		}
		// A node has no figure for some records that it has copied from others.
		plausible := m.Bytes >= uint64(end-m.Archived)*protocol.RecordOverhead
		if gapless && end >= tail && plausible {
			return Rest{After: m.Archived, Bytes: m.Bytes}, true
		}
	}
	return Rest{}, false
}
