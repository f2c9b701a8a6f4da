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
		m.Protocols = append(m.Protocols, protocol{Name: p.Name, Metadata: append([]byte{}, p.Metadata...)})
	}
	unlock := s.lock()
	code := s.join(req, m)
	unlock()
	if code != 0 {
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
	bytes := m.bytes() + 5*len(kind)
	others := 0
	for _, other := range g.Members {
		if other != old {
			bytes += other.bytes()
			others++
		}
	}
	common := func(p protocol) bool { return g.supports(p.Name, old) }
	switch {
	case bytes > maxGroupBytes || old == nil && others+len(g.invited) >= maxMembers:
		return kerr.GroupMaxSizeReached.Code
	case kind == "" || len(g.Members) > 0 && kind != g.Type || len(m.Protocols) > 32 ||
		!slices.ContainsFunc(m.Protocols, common):
		return kerr.InconsistentGroupProtocol.Code
	}
	return 0
}

// join adds or replaces a member, or returns an error code. The reply goes to m.joining.
func (s *Shard) join(req *kmsg.JoinGroupRequest, m *member) int16 {
	if millis(m.Session) < minSession || millis(m.Session) > maxSession {
		return kerr.InvalidSessionTimeout.Code
	}
	if len(req.ProtocolType) > maxName || m.Instance != nil && len(*m.Instance) > maxName ||
		slices.ContainsFunc(m.Protocols, func(p protocol) bool { return len(p.Name) > maxName }) {
		return kerr.InvalidRequest.Code
	}
	g := s.groups[req.Group]
	if g != nil && len(g.consumers) > 0 {
		return kerr.InconsistentGroupProtocol.Code
	}
	old, code := g.find(m.ID, m.Instance)
	// A request with an id must come from a member, or from one that was invited with that id.
	invited := g != nil && old == nil && !g.invited[m.ID].IsZero()
	if code != 0 && m.ID != "" && !invited {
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
		m.ID = m.Client + "-" + rand.Text()
		if m.Instance != nil {
			m.ID = *m.Instance + "-" + rand.Text() // some clients know a static leader by this prefix
		} else if req.Version >= 4 {
			// The member must come back with its id. So a join that is repeated adds no second
			// member.
			g.invited[m.ID] = time.Now().Add(millis(m.Session))
			return kerr.MemberIDRequired.Code
		}
	}
	g.Type = req.ProtocolType
	g.Modern = false
	if old == nil {
		g.Members = append(g.Members, m)
		g.rebalance()
	} else {
		g.rejoin(old, m, req.Version)
	}
	return 0
}

// rejoin replaces a member by its own request, or by a new process of the same static instance. It
// spares the group a rebalance where it can.
func (g *group) rejoin(old, m *member, version int16) {
	at := slices.Index(g.Members, old)
	leads := at == 0
	g.Members[at] = m
	m.Assignment = old.Assignment
	m.Instance = old.Instance

	if m.ID == old.ID {
		old.dismiss(kerr.RebalanceInProgress)
		// It may only have missed its reply. But a stable group's leader joins to assign anew.
		same := reflect.DeepEqual(old.Protocols, m.Protocols)
		if same && (g.State == completing || g.State == stable && !leads) {
			m.answerJoin(g.joined(m))
		} else {
			g.rebalance()
		}
		return
	}

	old.dismiss(kerr.FencedInstanceID)
	if g.State != stable || g.vote() != g.Protocol {
		g.rebalance()
		return
	}
	r := g.joined(m)
	r.SkipAssignment = leads
	if leads && version < 9 { // an older client assigns if it is the leader
		r.LeaderID = old.ID
		r.Members = nil
	}
	g.save()
	m.answerJoin(r)
}

// Sync waits for the leader's assignment. It returns nil if the shard or ctx ends first.
func (s *Shard) Sync(ctx context.Context, req *kmsg.SyncGroupRequest) *kmsg.SyncGroupResponse {
	reply := make(chan *kmsg.SyncGroupResponse, 1)
	unlock := s.lock()
	code := s.groups[req.Group].sync(req, reply)
	unlock()
	if code != 0 {
		return &kmsg.SyncGroupResponse{ErrorCode: code}
	}
	return await(ctx, s, reply)
}

// sync takes the leader's assignments, and answers all who wait once the group is stable. It
// returns an error code if there will be no reply. The group may be nil.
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
	m.dismiss(kerr.RebalanceInProgress) // this request replaces an earlier one that still waits
	m.syncing = reply
	if g.State == completing && m == g.Members[0] {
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

// Heartbeat renews a member's session. It returns an error code, also if the member must rejoin.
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
	if g != nil && g.Modern {
		return g.evict(id, instance)
	}
	m, code := g.find(id, instance)
	if g == nil || g.invited[id].IsZero() && (m == nil || code != 0 && id != "") {
		return code
	}
	delete(g.invited, id)
	g.remove(func(other *member) bool { return other == m })
	g.advance()
	return 0
}

// Describe returns a group that does not exist, or has the newer protocol, as "Dead".
func (s *Shard) Describe(name string) kmsg.DescribeGroupsResponseGroup {
	defer s.lock()()
	d := kmsg.NewDescribeGroupsResponseGroup()
	g := s.groups[name]
	d.Group = name
	d.State = "Dead"
	if g == nil || g.Modern {
		return d
	}
	d.State = g.State
	d.ProtocolType = g.Type
	for _, m := range g.Members {
		out := kmsg.DescribeGroupsResponseGroupMember{MemberID: m.ID, InstanceID: m.Instance, ClientID: m.Client,
			ClientHost: m.Host}
		out.MemberAssignment = m.Assignment
		if g.State == stable {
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
		listed := kmsg.ListGroupsResponseGroup{Group: name, ProtocolType: g.Type, GroupState: g.shownState()}
		listed.GroupType = "classic"
		if g.Modern {
			listed.GroupType = "consumer"
		}
		all = append(all, listed)
	}
	return all
}
