package survey

import (
	"cmp"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Hold says who keeps how much of a log.
type Hold struct {
	Log     string       `json:"log"`
	Name    string       `json:"name"`
	Holder  string       `json:"holder"`
	From    protocol.LSN `json:"from"`
	Records uint64       `json:"records"` // as far as the nodes that answer know
	Renewed time.Time    `json:"renewed"`
	// Stuck means that the hold keeps records, and was not renewed in the time that its holder
	// chose.
	Stuck bool `json:"stuck"`
}

func (s *Survey) holdsOf(l *Log) (holds []Hold) {
	for _, h := range l.holds {
		records := uint64(max(l.Top+1, h.From) - h.From)
		late := s.overdue(h)
		holds = append(holds, Hold{l.Name, h.Name, h.Holder, h.From, records, h.Renewed, late && records > 0})
	}
	return holds
}

// overdue reports whether a hold was not renewed in the time that its holder chose.
func (s *Survey) overdue(h meta.Hold) bool {
	return s.now != nil && h.StuckAfterMS > 0 && s.now().Sub(h.Renewed).Milliseconds() > h.StuckAfterMS
}

// Holds returns the holds of s.Logs, those that keep the most records first.
func (s *Survey) Holds() (all []Hold) {
	for _, l := range s.Logs {
		all = append(all, s.holdsOf(l)...)
	}
	slices.SortStableFunc(all, func(a, b Hold) int { return cmp.Compare(b.Records, a.Records) })
	return all
}
