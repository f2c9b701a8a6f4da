package survey

import (
	"context"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/cluster/protection"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A log has moved from node a to node b, which cannot list the archive.
func TestFormerMemberTellsWhatIsArchived(t *testing.T) {
	nodes := []meta.NodeRecord{{ID: "a", Incarnation: 1}, {ID: "b", Incarnation: 2}}
	for archived, unreachable := range map[protocol.LSN]int{8: 0, 7: 1} {
		former := Copy{Activated: 1, Report: protection.Report{Committed: 10, Archived: archived,
			Held: []protocol.Extent{{From: archived + 1, To: 10, Label: 1}}}}
		member := Copy{Activated: 2, Start: 11, Peers: []protocol.Incarnation{2}, Qw: 1,
			Report: protection.Report{Committed: 10, Bytes: 200,
				Held: []protocol.Extent{{From: 9, To: 10, Label: 2}}}}
		s, err := FromNodes(t.Context(), Config{
			Sleep: func(context.Context, time.Duration) error { return nil },
			Ask: func(context.Context, []meta.NodeRecord) (Answers, error) {
				return Answers{
					"a": {Logs: map[protocol.LogID]Copy{1: former}},
					"b": {Logs: map[protocol.LogID]Copy{1: member}},
				}, nil
			},
		}, nodes, health.Store{Fault: health.StoreDown})
		if err != nil {
			t.Fatal(err)
		}
		if a := s.Health(); a.Count(health.DataUnreachable) != unreachable ||
			a.Count(health.DataAtRisk) != unreachable {
			t.Errorf("archived through %d: %+v", archived, a.Findings)
		}
	}
}
