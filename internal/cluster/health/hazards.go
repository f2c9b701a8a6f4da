package health

import (
	"cmp"

	"github.com/btrlog/btrlog/internal/base/hazard"
)

// addHazards reports each unsafe set-up that the operator has not accepted.
func (a *Assessment) addHazards(c *Cluster) {
	var crowded, crowd []string
	for i := range c.Logs {
		if l := &c.Logs[i]; l.Crowd != nil {
			crowded = append(crowded, l.Name)
			if crowd == nil {
				crowd = l.Crowd
			}
		}
	}
	if n := len(crowded); n > 0 {
		a.add(Warning, Unsafe, n, "%s would lose committed records with one machine: %s. Nodes %s share one; %s.",
			logs(n), some(crowded, 3), some(crowd, 6), hazard.OneMachine.Advice())
	}
	for _, name := range hazard.All() {
		var nodes []string
		var first hazard.Found
		for i := range c.Nodes {
			if f, ok := findHazard(c.Nodes[i].Hazards, name); ok {
				nodes, first = append(nodes, c.Nodes[i].Name), cmp.Or(first, f)
			}
		}
		if len(nodes) > 0 {
			a.add(Warning, Unsafe, len(nodes), "%s%s; %s.", nodesThat(nodes, "is set up unsafely"),
				because(nodes, first.Why), first.Advice())
		}
	}
}

func findHazard(all []hazard.Found, name hazard.Name) (hazard.Found, bool) {
	for _, f := range all {
		if f.Name == name {
			return f, true
		}
	}
	return hazard.Found{}, false
}
