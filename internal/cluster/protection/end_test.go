package protection

import (
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
)

// A node that has lost a disk has repaired all committed records, but abstains on the window after
// them. An open then needs both other nodes.
func TestAbstainerDoesNotKnowWhereTheLogEnds(t *testing.T) {
	l := Log{Qw: 2, History: protocol.History{{Epoch: 1, Start: 1}}}
	for _, node := range []string{"n1", "n2", "n3"} {
		held := []protocol.Extent{{From: 1, To: 30, Label: 1}}
		l.Members = append(l.Members, Member{Node: node, Report: Report{Committed: 30, Held: held}})
	}
	l.Members[0].Damaged = []protocol.Range{{From: 31, To: 1054}}
	for i := range l.Members {
		l.Members[i].Leaving = true
		if r := Assess(&l); r.CanOpen != (i == 0) || i > 0 && !strings.Contains(r.Why(), "log fence") {
			t.Errorf("without %s: can open: %v; %s", l.Members[i].Node, r.CanOpen, r.Why())
		}
		l.Members[i].Leaving = false
	}
}
