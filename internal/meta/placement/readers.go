package placement

import "slices"

// ForLevel returns the nodes as a log must see them whose record needs the given format level. A
// node of an older release is away for that log: it is not chosen, but as a member it stays. The
// result may share its memory with the argument.
func ForLevel(level int, nodes []Node) []Node {
	tooOld := func(n Node) bool { return n.Reads < level && n.Condition == Up }
	if !slices.ContainsFunc(nodes, tooOld) {
		return nodes
	}
	nodes = slices.Clone(nodes)
	for i := range nodes {
		if tooOld(nodes[i]) {
			nodes[i].Condition = Away
		}
	}
	return nodes
}
