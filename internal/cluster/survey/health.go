package survey

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

// OpenGrace is how long an open or a move may keep a log from committing before it counts as stuck.
const OpenGrace = 5 * time.Second

// Health returns the assessment of the cluster. It is pure.
func (s *Survey) Health() *health.Assessment {
	c := health.Cluster{Store: s.Store, Unjudged: s.Unjudged, Unreadable: slices.Sorted(maps.Keys(s.Unreadable))}
	c.Mirrors = s.Mirrors
	c.Copies = s.Copies
	c.Unrecorded = s.Unrecorded
	c.NewLog = s.NewLog
	c.Unopened = s.Unopened
	spares := s.spares()
	led := false
	for i := range s.Nodes {
		r := &s.Nodes[i]
		if r.State == meta.Retired {
			continue
		}
		n := health.Node{Name: string(r.ID), Zone: r.Zone, Absent: s.nodeAbsence(r), Spare: spares[r.ID],
			Draining: r.State == meta.Draining, Failed: r.Failed, AtLimit: r.AtLimit}
		if a := s.Answers[r.ID]; a != nil {
			n.Store = a.Store
			n.Warnings = a.Warnings
			n.Expires = a.Expires
			n.LostDisks = a.LostDisks
			n.ReplacedFiles = a.ReplacedFiles
			n.Missing = a.Missing
			n.SpoiltObject = a.SpoiltObject
			n.Hazards = a.Hazards
			if !a.OnlyStore {
				n.NotReady = a.NotReady
			}
			if a.Leads || !led && c.Healer == (health.Healer{}) {
				c.Healer = a.Healer
				led = a.Leads
			}
		}
		c.Nodes = append(c.Nodes, n)
	}
	strict := s.strictHosts()
	c.Logs = make([]health.Log, 0, len(s.Logs))
	for _, l := range s.Logs {
		h := l.Health()
		h.HoldStuck = slices.ContainsFunc(s.holdsOf(l), func(h Hold) bool { return h.Stuck })
		h.Crowd = s.crowdOf(placement.Layout{Ensemble: l.ensemble, Qw: l.Qw}, strict)
		c.Logs = append(c.Logs, h)
	}
	return health.Assess(&c)
}

// Health returns the log as package health sees it.
func (l *Log) Health() health.Log {
	h := health.Log{Name: l.Name, Goal: l.Goal, Result: &l.Result, Opening: l.opening,
		BelowFor: time.Duration(l.BelowForMS) * time.Millisecond}
	var zones []string
	for _, m := range l.input.Members {
		h.Members = append(h.Members, m.Node)
		if m.Zone != "" && !slices.Contains(zones, m.Zone) {
			zones = append(zones, m.Zone)
		}
	}
	if h.Goal.Survive == protocol.NoProfile { // its owner may count on the zones that it has
		h.Goal.Zones = max(h.Goal.Zones, len(zones))
	}
	return h
}

// strictHosts returns the hosts whose nodes all refuse a write quorum there, as far as they answer.
func (s *Survey) strictHosts() map[string]bool {
	strict := map[string]bool{}
	for i := range s.Nodes {
		if a := s.Answers[s.Nodes[i].ID]; a != nil {
			others, seen := strict[s.Nodes[i].Host]
			strict[s.Nodes[i].Host] = a.KeepsCopiesApart && (others || !seen)
		}
	}
	return strict
}

// crowdOf returns the value of health.Log.Crowd.
func (s *Survey) crowdOf(l placement.Layout, strict map[string]bool) (names []string) {
	hostOf := func(id protocol.NodeID) string {
		if n := s.byID[id]; n != nil && strict[n.Host] {
			return n.Host
		}
		return ""
	}
	for _, id := range placement.CrowdOf(l, hostOf) {
		names = append(names, string(id))
	}
	return names
}

// nodeAbsence says why a node serves no log, or returns "".
func (s *Survey) nodeAbsence(n *meta.NodeRecord) string {
	a := s.Answers[n.ID]
	revoked := ""
	if s.refused[n.ID] == Revoked {
		revoked = Revoked
	}
	switch {
	case n.State == meta.Retired:
		return "is retired"
	case a != nil:
		return cmp.Or(a.Unfit, revoked)
	case n.Stopped && !n.Failed:
		return "is stopped"
	}
	why := "does not answer"
	if n.Failed {
		why = "has failed"
	}
	return cmp.Or(s.refused[n.ID], why)
}

// The reasons why a node's credentials keep it from serving.
const (
	Revoked = "has a revoked certificate"
	Expired = "has expired credentials"
)

// noteRefusals collects what the nodes say about each other's credentials. A revocation counts even
// if the node answers, because it may not have read the policy yet. An expiry is the node's own to
// report if it answers, because the peer's clock may be the wrong one.
func (s *Survey) noteRefusals() {
	s.refused = map[protocol.NodeID]string{}
	for _, a := range s.Answers {
		for id, why := range a.Refuses {
			if s.refused[id] != Revoked {
				s.refused[id] = why
			}
		}
	}
}

// Refusal returns Revoked or Expired if other nodes refuse a node's credentials, and otherwise "".
func (s *Survey) Refusal(id protocol.NodeID) string { return s.refused[id] }

// storeFails reports whether the survey or a node has found that the metadata cannot be written.
func (s *Survey) storeFails() bool {
	for _, a := range s.Answers {
		if a.Store.Fault != "" && a.Store.Fault != health.NotArchiving {
			return true
		}
	}
	return s.Store.Fault != ""
}

// judgeOpen finds out whether an unfinished open keeps the log from committing. A member that has
// promised a newer epoch refuses the writer's appends, and takes others only once it is activated.
// It needs l.input.Members.
func (s *Survey) judgeOpen(l *Log) {
	l.input.Stalled = ""
	l.opening = false
	var active protocol.Epoch
	for i, m := range l.ensemble {
		if l.input.Members[i].Absent == "" {
			active = max(active, s.Answers[m.Node].Logs[l.id].Activated)
		}
	}
	free := 0
	stuck := false
	for i, m := range l.ensemble {
		if l.input.Members[i].Absent != "" {
			continue
		}
		c := s.Answers[m.Node].Logs[l.id]
		if c.Promised <= active {
			free++
			continue
		}
		stuck = stuck || c.FencedFor >= OpenGrace
	}
	if !stuck || free >= l.Qw {
		return
	}
	what := "an open"
	if l.moving {
		what = "a move"
	}
	switch {
	case s.storeFails():
		l.input.Stalled = what + " is stuck halfway, because it needs the object store"
	case l.moving:
		l.input.Stalled = what + " is stuck halfway"
	default:
		l.opening = true
	}
}

// Former returns some of the logs of which each node keeps a copy although it is no member any
// more.
func (s *Survey) Former(most int) map[protocol.NodeID][]protocol.LogID {
	former := map[protocol.NodeID][]protocol.LogID{}
	s.eachCopy(func(node protocol.NodeID, l *Log, c *Copy) {
		if c.Activated != 0 && !l.names(node) && len(former[node]) < most {
			former[node] = append(former[node], l.id)
		}
	})
	return former
}

// ArchivedByOthers returns how many of each node's unarchived bytes are in the archive. A node
// learns only later that another has archived them.
func (s *Survey) ArchivedByOthers() map[protocol.NodeID]uint64 {
	bytes := map[protocol.NodeID]uint64{}
	s.eachCopy(func(node protocol.NodeID, l *Log, c *Copy) {
		if l.Archived {
			bytes[node] += c.Bytes
		}
	})
	return bytes
}

// Overtaken returns, for each node, some logs that other nodes have archived to their end while it
// still counts records as unarchived. It gives each log's archived-through.
func (s *Survey) Overtaken(most int) map[protocol.NodeID]map[protocol.LogID]protocol.LSN {
	archived := map[protocol.LogID]protocol.LSN{}
	s.eachCopy(func(_ protocol.NodeID, l *Log, c *Copy) {
		if l.Archived {
			archived[l.id] = max(archived[l.id], c.Archived)
		}
	})
	overtaken := map[protocol.NodeID]map[protocol.LogID]protocol.LSN{}
	s.eachCopy(func(node protocol.NodeID, l *Log, c *Copy) {
		if c.Bytes == 0 || c.Archived >= archived[l.id] || len(overtaken[node]) >= most {
			return
		}
		if overtaken[node] == nil {
			overtaken[node] = map[protocol.LogID]protocol.LSN{}
		}
		overtaken[node][l.id] = archived[l.id]
	})
	return overtaken
}

// eachCopy visits what the nodes have said about s.Logs, in no particular order.
func (s *Survey) eachCopy(visit func(protocol.NodeID, *Log, *Copy)) {
	logs := make(map[protocol.LogID]*Log, len(s.Logs))
	for _, l := range s.Logs {
		logs[l.id] = l
	}
	var c Copy
	for node, a := range s.Answers {
		var id protocol.LogID
		for id, c = range a.Logs {
			if l := logs[id]; l != nil {
				visit(node, l, &c)
			}
		}
	}
}
