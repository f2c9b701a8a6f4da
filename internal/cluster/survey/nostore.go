package survey

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/cluster/protection"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

// FromNodes surveys the given nodes without the object store, which has the given fault. It finds
// the logs that the nodes know, and those of the last survey that used cfg.Memory. For each log,
// the newest epoch names the members. FromNodes fails only if cfg.Ask does.
func FromNodes(ctx context.Context, cfg Config, nodes []meta.NodeRecord, fault health.Store) (*Survey, error) {
	s := newSurvey(&cfg)
	s.Nodes = nodes
	s.Store = fault
	for i := range nodes {
		s.byID[nodes[i].ID] = &nodes[i]
	}
	if err := s.ask(ctx, &cfg, 0); err != nil {
		return nil, err
	}
	var known []*Log
	if cfg.Memory != nil {
		known = cfg.Memory.logs
	}
	s.gather(known)
	if s.assessAll(ctx) {
		tops := map[protocol.LogID]protocol.LSN{}
		for _, l := range s.Logs {
			tops[l.id] = l.Top
		}
		if err := s.askAgain(ctx, &cfg); err != nil {
			return nil, err
		}
		s.gather(known)
		for _, l := range s.Logs {
			top := tops[l.id]
			l.input.Through = &top
		}
		s.assessAll(ctx)
	}
	s.summarize()
	return s, nil
}

// gather sets s.Logs from the answers, and from logs whose metadata was read earlier.
func (s *Survey) gather(known []*Log) {
	logs := map[protocol.LogID]*Log{}
	newest := map[protocol.LogID]Copy{}
	for _, l := range known {
		copied := *l
		// The open that was under way may be long over.
		copied.input.Through = nil
		copied.moving = false
		logs[l.id] = &copied
	}
	consider := func(copies map[protocol.LogID]Copy) {
		for id, c := range copies {
			if o := newest[id]; c.Activated > o.Activated || c.Activated == o.Activated && len(c.Peers) > 0 {
				newest[id] = c
			}
		}
	}
	for _, a := range s.Answers {
		consider(a.Logs)
		// Only the nodes that left may know new members that are silent or were never activated.
		consider(a.Left)
	}
	for _, a := range s.Answers {
		for _, id := range a.Deleted {
			delete(logs, id)
			delete(newest, id)
		}
	}
	s.Unjudged = 0
	for id, c := range newest {
		switch l := logs[id]; {
		case l != nil && l.input.History.Last().Epoch >= c.Activated:
		case len(c.Peers) == 0 || len(c.Peers) > protocol.MaxEnsemble:
			delete(logs, id)
			s.Unjudged++
		default:
			logs[id] = s.claimed(id, &c)
		}
	}
	s.Logs = slices.SortedFunc(maps.Values(logs), func(a, b *Log) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.id, b.id))
	})
}

// claimed returns a log as a node describes it.
func (s *Survey) claimed(id protocol.LogID, c *Copy) *Log {
	l := &Log{Name: c.Name, ID: id.String(), N: len(c.Peers), Qw: c.Qw, Profile: c.Profile, id: id,
		Goal: placement.Goal{N: len(c.Peers), Qw: c.Qw}}
	if c.Profile != protocol.NoProfile {
		l.Goal = placement.GoalOf(c.Profile)
	}
	for _, inc := range c.Peers {
		m := protocol.Member{Node: protocol.NodeID(inc.String()), Incarnation: inc}
		if i := slices.IndexFunc(s.Nodes, func(r meta.NodeRecord) bool { return r.Incarnation == inc }); i >= 0 {
			m.Node = s.Nodes[i].ID
			m.Zone = s.Nodes[i].Zone
		}
		l.ensemble = append(l.ensemble, m)
	}
	// A history that began with the newest epoch would declare all earlier records archived.
	history := protocol.History{{Epoch: 1, Start: 1}}
	if c.Activated > 1 {
		history = append(history, protocol.History{{Epoch: c.Activated, Start: max(c.Start, 1)}}...)
	}
	l.input = protection.Log{Goal: l.Goal, Qw: c.Qw, History: history, Memory: c.Memory}
	return l
}
