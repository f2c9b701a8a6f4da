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

func (a *Assessment) addAbsent(nodes []Node) {
	reasons, groups := absentByReason(nodes)
	for _, why := range reasons {
		group := groups[why]
		a.add(Warning, NodeAbsent, len(group), "%s %s", absence(nodes, group), nextStep(group))
		for _, n := range group {
			if n.Spare.Takes {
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
func nextStep(absent []Node) string {
	if !slices.ContainsFunc(absent, func(n Node) bool { return !n.TooOld }) {
		return fmt.Sprintf("Upgrade %s.", agree(len(absent), absent[0].Name, "those nodes"))
	}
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
	if worst.Spare.Takes {
		return fmt.Sprintf("Bring %s back, or move the logs to a spare node with 'btrlog cluster replace'.", them)
	}
	return fmt.Sprintf("Bring %s back, or retire %s.", them, agree(len(absent), "it", "them"))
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
	return strings.Join(append(sentences, nextStep(absent)), " ")
}
