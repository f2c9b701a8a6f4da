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

// A move from node a to node b was installed, and a has left the log. Node b has not activated the
// new epoch, or is silent. The log is down, whether or not an earlier survey saw it on a.
func TestFromNodesFollowsAMoveThatOnlyFormerMembersKnow(t *testing.T) {
	nodes := []meta.NodeRecord{{ID: "a", Incarnation: 1}, {ID: "b", Incarnation: 2}}
	before := Copy{Name: "moved", Activated: 1, Promised: 1, Qw: 1, Peers: []protocol.Incarnation{1}}
	after := Copy{Name: "moved", Activated: 2, Promised: 2, Qw: 1, Peers: []protocol.Incarnation{2}}
	former := &Answer{Left: map[protocol.LogID]Copy{1: after}}
	waiting := &Answer{Logs: map[protocol.LogID]Copy{1: {Promised: 2, FencedFor: OpenGrace}}}
	survey := func(memory *Memory, answers Answers) *Survey {
		ask := func(context.Context, []meta.NodeRecord) (Answers, error) { return answers, nil }
		s, err := FromNodes(t.Context(), Config{Ask: ask, Memory: memory}, nodes, health.Store{Fault: health.StoreDown})
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	earlier := survey(nil, Answers{"a": {Logs: map[protocol.LogID]Copy{1: before}}})
	for name, answers := range map[string]Answers{
		"the new member waits":     {"a": former, "b": waiting},
		"the new member is silent": {"a": former},
	} {
		for _, memory := range []*Memory{nil, {logs: earlier.Logs}} {
			if a := survey(memory, answers).Health(); a.Count(health.LogDown) != 1 {
				t.Errorf("%s (seen before: %v): want the log to be down, got %+v", name, memory != nil, a.Findings)
			}
		}
	}
}
