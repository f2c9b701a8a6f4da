package survey

import (
	"fmt"
	"strings"

	"github.com/btrlog/btrlog/internal/base/hazard"
	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
)

// JudgeNewLog says why a client would refuse to create a log with the default options. It asks the
// questions of the client's CheckRoom, and needs a survey of all logs. It is pure.
func (s *Survey) JudgeNewLog() health.Refusal {
	defaults := meta.DefaultOptions()
	goal := placement.Goal{N: defaults.N, Qw: defaults.Qw}
	var all, roomy []placement.Node
	for i := range s.Nodes {
		r := &s.Nodes[i]
		all = append(all, r.Placement())
		if !r.AtLimit || r.State != meta.Active {
			roomy = append(roomy, r.Placement())
		}
	}
	if err := placement.Possible(goal, all); err != nil {
		// Where all logs have fewer nodes, the operator has chosen a small cluster.
		return health.Refusal{Why: err.Error(), Chosen: s.widest > 0 && s.widest < goal.N}
	}
	layout, err := placement.Choose(1, goal, roomy)
	if err != nil {
		return health.Refusal{Why: "too many nodes have reached --max-logs; add nodes, or delete logs"}
	}
	if crowd := s.crowdOf(layout, s.strictHosts()); crowd != nil {
		return health.Refusal{Why: fmt.Sprintf("nodes %s share one machine; %s", strings.Join(crowd, ", "),
			hazard.OneMachine.Advice())}
	}
	for _, m := range layout.Ensemble {
		if a := s.Answers[m.Node]; a != nil {
			if names := hazard.Barring(a.Hazards); len(names) > 0 {
				return health.Refusal{Why: fmt.Sprintf("node %s is set up unsafely (%s); %s", m.Node, names,
					names[0].Advice())}
			}
		}
	}
	return health.Refusal{}
}
