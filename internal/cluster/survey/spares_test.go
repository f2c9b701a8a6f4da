package survey

import (
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

func TestStatusPromisesOnlyAReplacementThatCanHappen(t *testing.T) {
	const (
		cause    = "Node c does not answer. "
		effect   = "1 log stops if one more node fails. "
		noSpare  = effect + "No spare node can take over, so bring c back or add a node in zone z2, on a host"
		badPlace = effect + "The spare nodes share a zone or a host with the logs' other nodes, so bring c back or add"
	)
	for _, c := range []struct {
		name        string
		spare       *meta.NodeRecord
		change      func(*Survey)
		want        string
		replaceable bool
	}{
		{name: "three nodes", want: noSpare},
		{name: "a spare", spare: &meta.NodeRecord{Zone: "z2"}, replaceable: true,
			want: effect + "Bring c back, or move the logs to a spare node with 'btrlog cluster replace c d'."},
		{name: "after that command", spare: &meta.NodeRecord{Zone: "z2"}, want: effect + "1 log has yet to move off c.",
			change: func(s *Survey) { s.Nodes[2].State = meta.Draining }},
		{name: "a spare without a zone", spare: &meta.NodeRecord{}, want: noSpare},
		{name: "a draining spare", spare: &meta.NodeRecord{Zone: "z2", State: meta.Draining}, want: noSpare},
		{name: "a spare in a used zone", spare: &meta.NodeRecord{Zone: "z0"}, replaceable: true, want: badPlace},
		{name: "a spare on a used host", spare: &meta.NodeRecord{Zone: "z2"}, want: noSpare,
			change: func(s *Survey) {
				s.Nodes[0].Host = "shared"
				s.Nodes[3].Host = "shared"
			}},
		{name: "no quorum", spare: &meta.NodeRecord{Zone: "z2"},
			change: func(s *Survey) { s.Answers["b"].Unfit = "has a replaced disk" },
			want:   "accepts no appends. Bring those nodes back, because some logs cannot move"},
	} {
		s := surveyOf(t, placement.Goal{N: 3, Qw: 2, Zones: 3, Survive: protocol.SurviveZone}, []int{9, 9, 9})
		delete(s.Answers, "c")
		if c.spare != nil {
			c.spare.ID = "d"
			c.spare.Incarnation = 4
			s.Nodes = append(s.Nodes, *c.spare)
			s.Answers["d"] = &Answer{}
		}
		if c.change != nil {
			c.change(s)
		}
		s.assess(s.Logs[0])

		a := s.Health()
		if !strings.HasPrefix(a.Lead, cause) || !strings.Contains(a.Lead, c.want) {
			t.Errorf("%s: %q lacks %q", c.name, a.Lead, c.want)
		}
		if (len(a.Replaceable) > 0) != c.replaceable {
			t.Errorf("%s: the replaceable nodes are %v", c.name, a.Replaceable)
		}
	}
}
