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

// A log has moved from node a to node b, which cannot list the archive. The move has left out the
// records up to LSN 8.
func TestRecordsThatAMoveLeftInTheArchive(t *testing.T) {
	nodes := []meta.NodeRecord{{ID: "a", Incarnation: 1}, {ID: "b", Incarnation: 2}}
	for name, c := range map[string]struct {
		formerKnows, doubtFrom protocol.LSN
		memory                 bool
		atRisk                 int
	}{
		"intact":                    {},
		"in doubt":                  {formerKnows: 7, doubtFrom: 1, atRisk: 1},
		"in memory":                 {formerKnows: 7, memory: true, atRisk: 1},
		"in memory, but it is told": {formerKnows: 8, memory: true},
	} {
		former := Copy{Activated: 1, Report: protection.Report{Committed: 10, Archived: c.formerKnows}}
		member := Copy{Activated: 2, Start: 11, Peers: []protocol.Incarnation{2}, Qw: 1, Memory: c.memory,
			Report: protection.Report{Committed: 10, Bytes: 200, DoubtFrom: c.doubtFrom,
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
		if a := s.Health(); a.Count(health.DataUnreachable) != c.atRisk || a.Count(health.DataAtRisk) != c.atRisk {
			t.Errorf("%s: %+v", name, a.Findings)
		}
	}
}
