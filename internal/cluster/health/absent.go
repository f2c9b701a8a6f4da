package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/btrlog/btrlog/internal/cluster/protection"
)

// Spare says what would become of an absent node's logs if it never returned.
type Spare struct {
	// Takes means that at least one of them can move to another node.
	Takes bool
	// Replacement names one such node.
	Replacement string
	// Obstacle is the worst one of any log. Where completes "add a node", and may be empty.
	Obstacle Obstacle
	Where    string
}

// Obstacle is what keeps a log from regaining its protection without an absent node.
type Obstacle uint8

// The obstacles, the worst last.
const (
	NoObstacle Obstacle = iota
	WrongPlace          // each spare node shares a zone or a host with a member
	NoSpare
	NoQuorum // the log cannot be opened, so it cannot move
)

// absentByReason groups the absent nodes, and returns the reasons in order.
func absentByReason(nodes []Node) (reasons []string, groups map[string][]Node) {
	groups = map[string][]Node{}
	for _, n := range nodes {
		if n.Absent != "" {
			groups[n.Absent] = append(groups[n.Absent], n)
		}
	}
	return slices.Sorted(maps.Keys(groups)), groups
}

func (a *Assessment) addAbsent(c *Cluster) {
	nodes := c.Nodes
	reasons, groups := absentByReason(nodes)
	for _, why := range reasons {
		group := groups[why]
		a.add(Warning, NodeAbsent, len(group), "%s %s", absence(nodes, group), nextStep(c, group))
		for _, n := range group {
			if n.Spare.Takes && !n.Draining {
				a.Replaceable = append(a.Replaceable, n.Name)
			}
		}
	}
}

// absence describes a group of nodes that are absent for one reason.
func absence(all, group []Node) string {
	var names []string
	for _, n := range group {
		names = append(names, n.Name)
	}
	return nodesThat(names, group[0].Absent) + "." + darkZones(all, group[0].Absent)
}

// nextStep tells the operator what to do about some absent nodes.
func nextStep(c *Cluster, absent []Node) string {
	worst := slices.MaxFunc(absent, func(a, b Node) int { return cmp.Compare(a.Spare.Obstacle, b.Spare.Obstacle) })
	them := agree(len(absent), worst.Name, "those nodes")
	add := strings.TrimSpace("add a node " + worst.Spare.Where)
	switch worst.Spare.Obstacle {
	case NoQuorum:
		return fmt.Sprintf("Bring %s back, because some logs cannot move until then.", them)
	case NoSpare:
		return fmt.Sprintf("No spare node can take over, so bring %s back or %s.", them, add)
	case WrongPlace:
		return fmt.Sprintf("The spare nodes share a zone or a host with the logs' other nodes, so bring %s back or %s.",
			them, add)
	}
	var names []string
	for _, n := range absent {
		if n.Spare.Takes && !n.Draining && !n.Failed {
			return fmt.Sprintf("Bring %s back, or move the logs to a spare node with 'btrlog cluster replace %s %s'.",
				them, n.Name, cmp.Or(n.Spare.Replacement, "NEW"))
		}
		names = append(names, n.Name)
	}
	const retire = "Bring %s back, or run 'btrlog cluster retire %s'."
	if slices.ContainsFunc(absent, func(n Node) bool { return n.Draining || n.Failed }) {
		return afterLeaving(c, names, retire)
	}
	return fmt.Sprintf(retire, them, names[0])
}

// afterLeaving gives the progress of the logs' moves off some nodes, and then the next step. That
// is a format, which gets words for all the nodes, and the name of the first.
func afterLeaving(c *Cluster, names []string, step string) string {
	left := 0
	for i := range c.Logs {
		if slices.ContainsFunc(c.Logs[i].Members, func(m string) bool { return slices.Contains(names, m) }) {
			left++
		}
	}
	them := agree(len(names), names[0], "those nodes")
	switch {
	case left > 0:
		return fmt.Sprintf("%s %s yet to move off %s.", logs(left), agree(left, "has", "have"), them)
	case c.Store.Fault != "" || len(c.Unreadable) > 0:
		return fmt.Sprintf("It is unknown whether a log still uses %s.", them)
	}
	return fmt.Sprintf("No log uses %s. ", them) + fmt.Sprintf(step, agree(len(names), "it", "them"), names[0])
}

// effectsOfAbsence are the findings that an absent node can explain.
var effectsOfAbsence = []Kind{LogDown, DataUnreachable, DataAtRisk, CannotOpen, BelowProfile, LacksCopy, NodeAbsent}

// leadOf returns Assessment.Lead.
func leadOf(c *Cluster, worst Finding) string {
	reasons, groups := absentByReason(c.Nodes)
	if len(reasons) == 0 || !slices.Contains(effectsOfAbsence, worst.Kind) {
		return ""
	}

	var sentences []string
	var absent []Node
	for _, why := range reasons {
		sentences = append(sentences, absence(c.Nodes, groups[why]))
		absent = append(absent, groups[why]...)
	}

	atTheEdge := 0
	for i := range c.Logs {
		l := &c.Logs[i]
		isAffected := l.Answering < len(l.Members)
		if !isAffected && (l.Down() || l.Data.Nodes == protection.Gone) {
			return "" // something else is worse
		}
		if isAffected && l.Appends.Nodes == 0 {
			atTheEdge++
		}
	}
	switch isMild := worst.Kind == BelowProfile || worst.Kind == LacksCopy; {
	case isMild && atTheEdge > 0:
		sentences = append(sentences,
			fmt.Sprintf("%s %s if one more node fails.", logs(atTheEdge), agree(atTheEdge, "stops", "stop")))
	case worst.Kind != NodeAbsent:
		sentences = append(sentences, worst.Text)
	}
	return strings.Join(append(sentences, nextStep(c, absent)), " ")
}
