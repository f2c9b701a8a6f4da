package kafka

import (
	"cmp"
	"hash/crc32"
	"net"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/group"
	"github.com/btrlog/btrlog/internal/auth"
)

func shardOf(name string) int { return int(crc32.ChecksumIEEE([]byte(name)) % catalog.GroupShards) }

// onGroup returns 0 if what use has done and seen is committed and not stale. Otherwise it returns
// the code that replaces use's results.
func (c *call) onGroup(name string, ops auth.Ops, use func(*group.Shard)) int16 {
	switch {
	case !c.user.May(ops, name):
		return kerr.GroupAuthorizationFailed.Code
	case name == "" || len(name) > 1024 || !utf8.ValidString(name):
		return kerr.InvalidGroupID.Code
	}
	switch kmsg.Key(c.body.Key()) {
	case kmsg.JoinGroup, kmsg.SyncGroup, kmsg.OffsetCommit:
		if c.pay(auth.Rates{Appends: 1, Bytes: c.size}) != nil {
			return kerr.CoordinatorLoadInProgress.Code
		}
	}
	return c.onShard(c.shard(shardOf(name)), use)
}

func (c *call) onShard(l *leader[*group.Shard], use func(*group.Shard)) int16 {
	if l == nil {
		return kerr.NotCoordinator.Code
	}
	if l.await(c.ctx) != nil {
		return kerr.CoordinatorNotAvailable.Code
	}
	use(l.value)
	if err := l.value.Settle(c.ctx); err != nil {
		code, _ := c.explain(err, kerr.CoordinatorNotAvailable)
		return code
	}
	if !c.confirm(l.session) || l.ended() {
		return kerr.NotCoordinator.Code
	}
	return 0
}

func (c *call) joinGroup(req *kmsg.JoinGroupRequest) (r *kmsg.JoinGroupResponse) {
	host, _, _ := net.SplitHostPort(c.socket.RemoteAddr().String())
	for i, p := range req.Protocols {
		req.Protocols[i].Metadata = slices.Clone(p.Metadata)
	}
	c.cleanUp() // the wait may be long
	code := c.onGroup(req.Group, auth.Read, func(s *group.Shard) { r = s.Join(c.ctx, req, c.clientID, "/"+host) })
	if code != 0 || r == nil {
		return group.RefuseJoin(req.MemberID, cmp.Or(code, kerr.NotCoordinator.Code))
	}
	return r
}

func (c *call) syncGroup(req *kmsg.SyncGroupRequest) (r *kmsg.SyncGroupResponse) {
	if req.Version >= 5 && (req.ProtocolType == nil || req.Protocol == nil) {
		return &kmsg.SyncGroupResponse{ErrorCode: kerr.InconsistentGroupProtocol.Code}
	}
	if code := c.onGroup(req.Group, auth.Read, func(s *group.Shard) { r = s.Sync(c.ctx, req) }); code != 0 || r == nil {
		return &kmsg.SyncGroupResponse{ErrorCode: cmp.Or(code, kerr.NotCoordinator.Code)}
	}
	return r
}

// codeOf is like onGroup, for a result that is only a code.
func (c *call) codeOf(name string, ops auth.Ops, use func(*group.Shard) int16) (result int16) {
	code := c.onGroup(name, ops, func(s *group.Shard) { result = use(s) })
	return cmp.Or(code, result)
}

func (c *call) heartbeat(req *kmsg.HeartbeatRequest) *kmsg.HeartbeatResponse {
	code := c.codeOf(req.Group, auth.Read, func(s *group.Shard) int16 { return s.Heartbeat(req) })
	return &kmsg.HeartbeatResponse{ErrorCode: code}
}

func (c *call) leaveGroup(req *kmsg.LeaveGroupRequest) *kmsg.LeaveGroupResponse {
	r := kmsg.NewPtrLeaveGroupResponse()
	r.ErrorCode = c.codeOf(req.Group, auth.Read, func(s *group.Shard) int16 {
		if req.Version < 3 {
			return s.Leave(req.Group, req.MemberID, nil)
		}
		for _, m := range req.Members {
			r.Members = append(r.Members,
				kmsg.LeaveGroupResponseMember{MemberID: m.MemberID, InstanceID: m.InstanceID,
					ErrorCode: s.Leave(req.Group, m.MemberID, m.InstanceID)})
		}
		return 0
	})
	return r
}

func (c *call) describeGroups(req *kmsg.DescribeGroupsRequest) *kmsg.DescribeGroupsResponse {
	r, seen := kmsg.NewPtrDescribeGroupsResponse(), once[string]{}
	for _, name := range req.Groups {
		if !seen.first(name) {
			continue
		}
		var d kmsg.DescribeGroupsResponseGroup
		if code := c.onGroup(name, mayDescribe, func(s *group.Shard) { d = s.Describe(name) }); code != 0 {
			d = kmsg.NewDescribeGroupsResponseGroup()
			d.Group, d.ErrorCode = name, code
		}
		r.Groups = append(r.Groups, d)
	}
	return r
}

func (c *call) listGroups(req *kmsg.ListGroupsRequest) *kmsg.ListGroupsResponse {
	r := kmsg.NewPtrListGroupsResponse()
	for i := range catalog.GroupShards {
		if l := c.shard(i); l != nil &&
			c.onShard(l, func(s *group.Shard) { r.Groups = append(r.Groups, s.List()...) }) != 0 {
			return &kmsg.ListGroupsResponse{ErrorCode: kerr.CoordinatorNotAvailable.Code}
		}
	}
	passes := func(filter []string, value string) bool {
		return len(filter) == 0 || slices.ContainsFunc(filter, func(f string) bool {
			return strings.EqualFold(f, value)
		})
	}
	r.Groups = slices.DeleteFunc(r.Groups, func(g kmsg.ListGroupsResponseGroup) bool {
		return !c.user.May(mayDescribe, g.Group) || !passes(req.StatesFilter, g.GroupState) ||
			!passes(req.TypesFilter, g.GroupType)
	})
	return r
}

func (c *call) deleteGroups(req *kmsg.DeleteGroupsRequest) *kmsg.DeleteGroupsResponse {
	r := kmsg.NewPtrDeleteGroupsResponse()
	for _, name := range req.Groups {
		code := c.codeOf(name, auth.Delete, func(s *group.Shard) int16 { return s.Delete(name, nil) })
		r.Groups = append(r.Groups, kmsg.DeleteGroupsResponseGroup{Group: name, ErrorCode: code})
	}
	return r
}
