package survey

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/btrlog/btrlog/internal/cluster/protection"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Verdict says whether some nodes may be stopped together.
type Verdict struct {
	OK bool `json:"ok"`
	// Logs counts the logs that use one of the nodes.
	Logs int `json:"logs"`
	// Blocking lists the logs that forbid the stop, and then the nodes that could not start again.
	Blocking []Harm `json:"blocking"`
	// Pausing lists the logs whose writers will have to reopen on fewer nodes, as their profile
	// intends.
	Pausing []string `json:"pausing"`
	// Below lists the logs that use one of the nodes and are below their profile already.
	Below []string `json:"below_profile"`
	// Nodes describes the nodes that were asked about.
	Nodes []Node `json:"nodes"`
}

// Effect is what a stop would do to a log.
type Effect string

// The effects of a stop.
const (
	WouldStop Effect = "would stop" // the log would accept no appends, or could not be opened
	AtRisk    Effect = "at risk"    // a committed, unarchived record would have too few copies
	Unknown   Effect = "unknown"    // the log's metadata is unreadable
	// NoStart concerns a node, not a log.
	NoStart Effect = "could not start again"
)

// Harm is one log or node that forbids a stop.
type Harm struct {
	Log    string `json:"log"`
	Node   string `json:"node,omitempty"` // set instead of Log if the effect is NoStart
	Effect Effect `json:"effect"`
	Why    string `json:"why"`

	// ID identifies the log. Sources lists the nodes that can end the risk by archiving the log's
	// tail.
	ID      protocol.LogID    `json:"-"`
	Sources []protocol.NodeID `json:"-"`
}

// Node describes one node in a Verdict.
type Node struct {
	Name    string `json:"name"`
	Zone    string `json:"zone,omitempty"`
	Address string `json:"address"`
	State   string `json:"state"`
	// Process changes only when the node starts. It is empty if the node does not answer.
	Process string `json:"process"`
	// NotReady says why the node is not ready. It is empty if the node answers and is ready.
	NotReady string `json:"not_ready,omitempty"`
	UptimeMS int64  `json:"uptime_ms"` // zero if the node does not answer
	// LostData means that the node's disk has lost data, perhaps whole logs.
	LostData bool `json:"lost_data,omitempty"`
}

// OKToStop decides whether the named nodes may be stopped together. They may if each of their logs
// would still accept appends, could still be opened, and would keep a write quorum of copies of
// each committed, unarchived record. A named node is judged the same whether or not it answers,
// because a node that is too slow for the survey may still serve appends.
//
// OKToStop fails if a name is not registered.
func (s *Survey) OKToStop(names []protocol.NodeID) (*Verdict, error) {
	v := &Verdict{Blocking: []Harm{}, Pausing: []string{}, Below: []string{}}
	leaving := map[protocol.Incarnation]bool{}
	for _, name := range names {
		r := s.byID[name]
		if r == nil {
			return nil, fmt.Errorf("node %.64q is not registered", name)
		}
		leaving[r.Incarnation], v.Nodes = true, append(v.Nodes, s.describe(r))
	}
	for _, l := range s.Logs {
		input, used := l.input, false
		input.Members = slices.Clone(input.Members)
		for i, m := range l.ensemble {
			input.Members[i].Leaving = leaving[m.Incarnation]
			used = used || leaving[m.Incarnation]
		}
		if used {
			v.add(l, protection.Assess(&input))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.Unreadable)) {
		v.Blocking = append(v.Blocking, Harm{Log: name, Effect: Unknown, Why: s.Unreadable[name].Error()})
	}
	for _, name := range s.Unrecorded {
		v.Blocking = append(v.Blocking, Harm{Log: name, Effect: Unknown, Why: "the bucket has lost its record"})
	}
	v.OK = len(v.Blocking) == 0
	return v, nil
}

// ForbidNode refuses the stop, because the node could not start again.
func (v *Verdict) ForbidNode(name, why string) {
	v.OK, v.Blocking = false, append(v.Blocking, Harm{Node: name, Effect: NoStart, Why: why})
}

func (s *Survey) describe(r *meta.NodeRecord) Node {
	a := s.Answers[r.ID]
	n := Node{Name: string(r.ID), Zone: r.Zone, Address: cmp.Or(r.HTTP, r.UDP), State: StateOf(r, a != nil),
		NotReady: "it does not answer"}
	if a != nil {
		n.Process, n.NotReady, n.UptimeMS = a.Process, a.NotReady, max(1, a.Uptime.Milliseconds())
		n.LostData = a.Other.DoubtFrom != 0
	}
	return n
}

// add judges one log by its protection after the stop.
func (v *Verdict) add(l *Log, after protection.Result) {
	if v.Logs++; l.Below != "" {
		v.Below = append(v.Below, l.Name)
	}
	h := Harm{Log: l.Name, ID: l.id, Effect: WouldStop}
	switch {
	case l.Profile == protocol.SurviveZoneAndNodeCheap && l.Below == "" && after.CanOpen && after.Fewest >= 2:
		v.Pausing = append(v.Pausing, l.Name)
		return
	case l.input.Stalled != "":
		h.Why = "it " + l.Below
	case after.Appends.Nodes == protection.Gone:
		h.Why = fmt.Sprintf("appends need %d of its %d nodes", l.Qw, l.N)
	case !after.CanOpen:
		h.Why = fmt.Sprintf("an open needs %d of its %d nodes", l.N-l.Qw+1, l.N)
	case after.Fewest < l.Qw:
		h.Effect, h.Sources = AtRisk, l.sources()
		h.Why = fmt.Sprintf("some records would have %d of %d copies", after.Fewest, l.Qw)
	default:
		return
	}
	for _, p := range l.Problems {
		h.Why += "; " + p.Node + " " + p.Why
	}
	v.Blocking = append(v.Blocking, h)
}

// sources returns one member that stores all committed records. If there is none, it returns all
// members that answer.
func (l *Log) sources() (all []protocol.NodeID) {
	for i, m := range l.input.Members {
		if !slices.ContainsFunc(l.Problems, func(p protection.Problem) bool { return p.Node == m.Node }) {
			return []protocol.NodeID{l.ensemble[i].Node}
		}
		if m.Absent == "" {
			all = append(all, l.ensemble[i].Node)
		}
	}
	return all
}
