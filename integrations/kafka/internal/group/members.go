package group

import (
	"context"
	"crypto/rand"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	minSession, maxSession = 6 * time.Second, 30 * time.Minute
	maxName                = 255
	maxMembers             = 2000
	// maxGroupBytes leaves room for the assignments in the group's one record.
	maxGroupBytes = 3 << 20
)

// RefuseJoin returns a reply with an error.
func RefuseJoin(member string, code int16) *kmsg.JoinGroupResponse {
	return &kmsg.JoinGroupResponse{ErrorCode: code, Generation: -1, MemberID: member}
}

// Join waits for the other members. It returns nil if the shard or ctx ends first.
func (s *Shard) Join(ctx context.Context, req *kmsg.JoinGroupRequest, client, host string) *kmsg.JoinGroupResponse {
	reply := make(chan *kmsg.JoinGroupResponse, 1)
	m := &member{ID: req.MemberID, Instance: req.InstanceID,
		Client: strings.ToValidUTF8(fmt.Sprintf("%.200s", client), "?"), Host: host,
		Session: req.SessionTimeoutMillis, Rebalance: req.RebalanceTimeoutMillis, heard: time.Now(), joining: reply}
	if m.Rebalance <= 0 {
		m.Rebalance = m.Session
	}
	for _, p := range req.Protocols {
		m.Protocols = append(m.Protocols, protocol{p.Name, append([]byte{}, p.Metadata...)})
	}
	unlock := s.lock()
	code := s.join(req, m)
	if unlock(); code != 0 {
		return RefuseJoin(m.ID, code)
	}
	return await(ctx, s, reply)
}

// bytes allows for JSON, in which a byte of a string may take six.
func (m *member) bytes() int {
	n := 200 + 5*(len(m.ID)+len(m.Client))
	if m.Instance != nil {
		n += 5 * len(*m.Instance)
	}
	for _, p := range m.Protocols {
		n += 30 + 5*len(p.Name) + len(p.Metadata)
	}
	return n
}

// admits checks a member that would replace another, or none.
func (g *group) admits(m, old *member, kind string) int16 {
	bytes, others := m.bytes()+5*len(kind), 0
	for _, other := range g.Members {
		if other != old {
			bytes, others = bytes+other.bytes(), others+1
		}
	}
	switch common := func(p protocol) bool { return g.supports(p.Name, old) }; {
	case bytes > maxGroupBytes || old == nil && others+len(g.invited) >= maxMembers:
		return kerr.GroupMaxSizeReached.Code
	case kind == "" || len(g.Members) > 0 && kind != g.Type || len(m.Protocols) > 32 ||
		!slices.ContainsFunc(m.Protocols, common):
		return kerr.InconsistentGroupProtocol.Code
	}
	return 0
}

func (s *Shard) join(req *kmsg.JoinGroupRequest, m *member) int16 {
	if millis(m.Session) < minSession || millis(m.Session) > maxSession {
		return kerr.InvalidSessionTimeout.Code
	}
	if len(req.ProtocolType) > maxName || m.Instance != nil && len(*m.Instance) > maxName ||
		slices.ContainsFunc(m.Protocols, func(p protocol) bool { return len(p.Name) > maxName }) {
		return kerr.InvalidRequest.Code
	}
	g := s.groups[req.Group]
	old, code := g.find(m.ID, m.Instance)
	if code != 0 && m.ID != "" && (g == nil || old != nil || g.invited[m.ID].IsZero()) {
		return code
	}
	if g == nil && s.full(req.Group, 1) || s.full(req.Group, 2) { // old groups keep room for their members
		return kerr.GroupMaxSizeReached.Code
	}
	g = s.make(req.Group)
	defer g.advance()
	delete(g.invited, m.ID)
	if code := g.admits(m, old, req.ProtocolType); code != 0 {
		return code
	}
	if m.ID == "" {
		if m.ID = m.Client + "-" + rand.Text(); m.Instance != nil {
			m.ID = *m.Instance + "-" + rand.Text() // some clients know a static leader by this prefix
		} else if req.Version >= 4 {
			g.invited[m.ID] = time.Now().Add(millis(m.Session))
			return kerr.MemberIDRequired.Code
		}
	}
	if g.Type = req.ProtocolType; old == nil {
		g.Members = append(g.Members, m)
		g.rebalance()
	} else {
		g.rejoin(old, m, req.Version)
	}
	return 0
}

// rejoin replaces a member by its own request, or by a new process of the same static instance.
func (g *group) rejoin(old, m *member, version int16) {
	at, same := slices.Index(g.Members, old), reflect.DeepEqual(old.Protocols, m.Protocols)
	g.Members[at], m.Assignment, m.Instance = m, old.Assignment, old.Instance
	if m.ID == old.ID {
		if old.dismiss(kerr.RebalanceInProgress); same && (g.State == completing || g.State == stable && at > 0) {
			m.answerJoin(g.joined(m))
			return
		}
	} else if old.dismiss(kerr.FencedInstanceID); g.State == stable && g.vote() == g.Protocol {
		r := g.joined(m)
		if r.SkipAssignment = at == 0; at == 0 && version < 9 { // an older client assigns if it is the leader
			r.LeaderID, r.Members = old.ID, nil
		}
		g.save()
		m.answerJoin(r)
		return
	}
	g.rebalance()
}

// Sync waits for the leader's assignment. It returns nil if the shard or ctx ends first.
func (s *Shard) Sync(ctx context.Context, req *kmsg.SyncGroupRequest) *kmsg.SyncGroupResponse {
	reply, unlock := make(chan *kmsg.SyncGroupResponse, 1), s.lock()
	code := s.groups[req.Group].sync(req, reply)
	if unlock(); code != 0 {
		return &kmsg.SyncGroupResponse{ErrorCode: code}
	}
	return await(ctx, s, reply)
}

func (g *group) sync(req *kmsg.SyncGroupRequest, reply chan *kmsg.SyncGroupResponse) int16 {
	m, code := g.hear(req.MemberID, req.InstanceID, req.Generation)
	switch {
	case code != 0:
		return code
	case req.ProtocolType != nil && *req.ProtocolType != g.Type, req.Protocol != nil && *req.Protocol != g.Protocol:
		return kerr.InconsistentGroupProtocol.Code
	case g.State == preparing, g.shard.full(g.name, 3):
		return kerr.RebalanceInProgress.Code
	}
	m.dismiss(kerr.RebalanceInProgress)
	if m.syncing = reply; g.State == completing && m == g.Members[0] {
		for _, each := range g.Members {
			each.Assignment = nil
		}
		for _, a := range req.GroupAssignment {
			if to, code := g.find(a.MemberID, nil); code == 0 {
				to.Assignment = slices.Clone(a.MemberAssignment)
			}
		}
		g.State = stable
		g.save()
	}
	for _, m := range g.Members {
		if g.State == stable && m.syncing != nil {
			m.answerSync(&kmsg.SyncGroupResponse{ProtocolType: new(g.Type), Protocol: new(g.Protocol),
				MemberAssignment: m.Assignment})
		}
	}
	return 0
}

// Heartbeat returns an error code.
func (s *Shard) Heartbeat(req *kmsg.HeartbeatRequest) int16 {
	defer s.lock()()
	g := s.groups[req.Group]
	if _, code := g.hear(req.MemberID, req.InstanceID, req.Generation); code != 0 || g.State != preparing {
		return code
	}
	return kerr.RebalanceInProgress.Code
}

// Leave removes a member, and returns an error code. An instance needs no id.
func (s *Shard) Leave(name, id string, instance *string) int16 {
	defer s.lock()()
	g := s.groups[name]
	m, code := g.find(id, instance)
	if g == nil || g.invited[id].IsZero() && (m == nil || code != 0 && id != "") {
		return code
	}
	delete(g.invited, id)
	g.remove(func(other *member) bool { return other == m })
	g.advance()
	return 0
}

// Describe returns a group that does not exist as "Dead".
func (s *Shard) Describe(name string) kmsg.DescribeGroupsResponseGroup {
	defer s.lock()()
	d, g := kmsg.NewDescribeGroupsResponseGroup(), s.groups[name]
	if d.Group, d.State = name, "Dead"; g == nil {
		return d
	}
	d.State, d.ProtocolType = g.State, g.Type
	for _, m := range g.Members {
		out := kmsg.DescribeGroupsResponseGroupMember{MemberID: m.ID, InstanceID: m.Instance, ClientID: m.Client,
			ClientHost: m.Host}
		if out.MemberAssignment = m.Assignment; g.State == stable {
			d.Protocol = g.Protocol
			out.ProtocolMetadata, _ = m.metadata(g.Protocol)
		}
		d.Members = append(d.Members, out)
	}
	return d
}

// List returns all groups.
func (s *Shard) List() (all []kmsg.ListGroupsResponseGroup) {
	defer s.lock()()
	for name, g := range s.groups {
		all = append(all,
			kmsg.ListGroupsResponseGroup{Group: name, ProtocolType: g.Type, GroupState: g.State, GroupType: "classic"})
	}
	return all
}
