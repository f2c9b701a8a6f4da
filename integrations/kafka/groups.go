package kafka

import (
	"cmp"
	"hash/crc32"
	"net"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/group"
	"github.com/btrlog/btrlog/internal/tenancy"
)

// shardOf returns the shard that has a group. It is part of the stored format.
func shardOf(name string) int { return int(crc32.ChecksumIEEE([]byte(name)) % catalog.GroupShards) }

// commitPatience limits a request's wait for its shard's log, as Kafka does.
const commitPatience = 5 * time.Second

// onGroup checks the user's right to a group, and then runs use on its shard, as onShard does.
func (c *call) onGroup(name string, r right, use func(*group.Shard)) int16 {
	key := kmsg.Key(c.request.body.Key())
	// Old consumers that choose their own partitions commit their offsets without a group's name.
	mayBeEmpty := key == kmsg.OffsetCommit || key == kmsg.OffsetFetch || key == kmsg.DescribeGroups ||
		key == kmsg.DeleteGroups || key == kmsg.ConsumerGroupDescribe
	switch {
	case !c.mayOnGroup(r, name):
		return kerr.GroupAuthorizationFailed.Code
	case name == "" && !mayBeEmpty || len(name) > 1024 || !utf8.ValidString(name):
		return kerr.InvalidGroupID.Code
	}
	beat, isBeat := c.request.body.(*kmsg.ConsumerGroupHeartbeatRequest)
	stores := key == kmsg.JoinGroup || key == kmsg.SyncGroup || key == kmsg.OffsetCommit ||
		key == kmsg.TxnOffsetCommit || isBeat && beat.MemberEpoch == 0
	mayStore := stores || isBeat && (beat.SubscribedTopicNames != nil || beat.SubscribedTopicRegex != nil)
	if mayStore && c.pay(tenancy.Rates{Appends: 1, Bytes: c.size}) != nil {
		return retryCode(key, kerr.CoordinatorLoadInProgress)
	}
	l := c.gateway.leadShard(shardOf(name))
	err := c.onShard(l, func(s *group.Shard) (settled bool, _ *kerr.Error) {
		if stores && s.Stalled() {
			return false, kerr.CoordinatorLoadInProgress
		}
		// Such a name would reach an operator's terminal. Older gateways have accepted it.
		if stores && strings.ContainsFunc(name, unicode.IsControl) && !s.Has(name) {
			return false, kerr.InvalidGroupID
		}
		use(s)
		// A member must stay in its group, and so go on reading, while offsets cannot be committed.
		return (key == kmsg.Heartbeat || isBeat) && s.MembersSettled(name), nil
	})
	return retryCode(key, err)
}

// retryCode returns the code for a passing trouble, or 0 for nil. Consumers take some such codes as
// fatal in the replies to some requests, so Kafka replaces those.
func retryCode(key kmsg.Key, err *kerr.Error) int16 {
	switch {
	case err == nil:
		return 0
	case key == kmsg.SyncGroup && err == kerr.CoordinatorLoadInProgress:
		return kerr.RebalanceInProgress.Code
	case key == kmsg.OffsetFetch && err == kerr.CoordinatorNotAvailable:
		return kerr.NotCoordinator.Code
	}
	return err.Code
}

// onShard runs use, and returns nil if what that has done and seen is committed and not stale.
// Otherwise it returns the error that must replace use's results. The leader may be nil.
func (c *call) onShard(l *shardLeader, use func(*group.Shard) (settled bool, _ *kerr.Error)) *kerr.Error {
	if l == nil {
		return kerr.NotCoordinator
	}
	shard, err := l.awaitBriefly(c.ctx)
	if err != nil {
		return kerr.CoordinatorNotAvailable
	}

	settled, refusal := use(shard)
	if refusal != nil {
		return refusal
	}

	// Even a request that only reads must settle. It may have seen another's change in flight.
	if !settled {
		if err := shard.Settle(c.limited(c.ctx, commitPatience)); err != nil {
			c.gateway.explain(err, kerr.CoordinatorNotAvailable) // counts and logs it
			return kerr.CoordinatorNotAvailable
		}
	}

	// The term is checked after the proof. A session that lives may have given the slot away.
	if !c.confirm(l.session) || l.ended() {
		return kerr.NotCoordinator
	}
	return nil
}

// codeOf is like onGroup, for a result that is only a code.
func (c *call) codeOf(name string, r right, use func(*group.Shard) int16) (result int16) {
	code := c.onGroup(name, r, func(s *group.Shard) { result = use(s) })
	return cmp.Or(code, result)
}

// joinGroup answers JoinGroup, versions 0 to 9, the first step of a rebalance. The reply waits
// until all members have joined or run out of time. It names the new generation, and tells the
// group's leader about all members.
//
// From version 4 on, a new member first gets only its id, and joins again with that. Version 5 adds
// static members, which skip this step, and keep their assignment when they restart.
func (c *call) joinGroup(req *kmsg.JoinGroupRequest) (r *kmsg.JoinGroupResponse) {
	host, _, _ := net.SplitHostPort(c.conn.socket.RemoteAddr().String())
	// The wait may be long, so the request's buffer is given back before it.
	for i, p := range req.Protocols {
		req.Protocols[i].Metadata = slices.Clone(p.Metadata)
	}
	c.cleanUp()
	code := c.onGroup(req.Group, toRead, func(s *group.Shard) {
		r = s.Join(c.ctx, req, c.request.clientID, "/"+host)
	})
	if code != 0 || r == nil {
		return group.RefuseJoin(req.MemberID, cmp.Or(code, kerr.NotCoordinator.Code))
	}
	return r
}

// syncGroup answers SyncGroup, versions 0 to 5, the second step of a rebalance. The request of the
// group's leader has all assignments. Each member's reply waits for that, and has its own. Version
// 5 must repeat the protocol that the join has chosen.
func (c *call) syncGroup(req *kmsg.SyncGroupRequest) (r *kmsg.SyncGroupResponse) {
	if req.Version >= 5 && (req.ProtocolType == nil || req.Protocol == nil) {
		return &kmsg.SyncGroupResponse{ErrorCode: kerr.InconsistentGroupProtocol.Code}
	}
	code := c.onGroup(req.Group, toRead, func(s *group.Shard) { r = s.Sync(c.ctx, req) })
	if code != 0 || r == nil {
		return &kmsg.SyncGroupResponse{ErrorCode: cmp.Or(code, kerr.NotCoordinator.Code)}
	}
	return r
}

// heartbeat answers Heartbeat, versions 0 to 4. It keeps a member in its group, and its error code
// tells the member when to join again.
func (c *call) heartbeat(req *kmsg.HeartbeatRequest) *kmsg.HeartbeatResponse {
	code := c.codeOf(req.Group, toRead, func(s *group.Shard) int16 { return s.Heartbeat(req) })
	return &kmsg.HeartbeatResponse{ErrorCode: code}
}

// leaveGroup answers LeaveGroup, versions 0 to 5. It removes a member, and makes the others
// rebalance. From version 3 on, a request names several members, and each gets its own code.
func (c *call) leaveGroup(req *kmsg.LeaveGroupRequest) *kmsg.LeaveGroupResponse {
	r := kmsg.NewPtrLeaveGroupResponse()
	r.ErrorCode = c.codeOf(req.Group, toRead, func(s *group.Shard) int16 {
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

// describeGroups answers DescribeGroups, versions 0 to 5, with each group's state and members. A
// group that does not exist has the state "Dead" and no error.
func (c *call) describeGroups(req *kmsg.DescribeGroupsRequest) *kmsg.DescribeGroupsResponse {
	r := kmsg.NewPtrDescribeGroupsResponse()
	seen := once[string]{}
	for _, name := range req.Groups {
		if !seen.first(name) {
			continue
		}
		var d kmsg.DescribeGroupsResponseGroup
		if code := c.onGroup(name, toDescribe, func(s *group.Shard) { d = s.Describe(name) }); code != 0 {
			d = kmsg.NewDescribeGroupsResponseGroup()
			d.Group = name
			d.ErrorCode = code
		} else if req.IncludeAuthorizedOperations {
			d.AuthorizedOperations = c.groupOperations(name)
		}
		r.Groups = append(r.Groups, d)
	}
	return r
}

// listGroups answers ListGroups, versions 0 to 5, with the groups that this gateway coordinates and
// the user may describe. A client asks every gateway. Version 4 adds a filter for states, and
// version 5 one for types.
func (c *call) listGroups(req *kmsg.ListGroupsRequest) *kmsg.ListGroupsResponse {
	r := kmsg.NewPtrListGroupsResponse()
	for i := range catalog.GroupShards {
		l := c.gateway.leadShard(i)
		if l == nil {
			continue
		}
		err := c.onShard(l, func(s *group.Shard) (settled bool, _ *kerr.Error) {
			r.Groups = append(r.Groups, s.List()...)
			return false, nil
		})
		if err != nil { // a partial list would pass for a whole one
			return &kmsg.ListGroupsResponse{ErrorCode: kerr.CoordinatorNotAvailable.Code}
		}
	}
	passes := func(filter []string, value string) bool {
		return len(filter) == 0 || slices.ContainsFunc(filter, func(f string) bool {
			return strings.EqualFold(f, value)
		})
	}
	r.Groups = slices.DeleteFunc(r.Groups, func(g kmsg.ListGroupsResponseGroup) bool {
		return !c.mayOnGroup(toDescribe, g.Group) || !passes(req.StatesFilter, g.GroupState) ||
			!passes(req.TypesFilter, g.GroupType)
	})
	return r
}

// deleteGroups answers DeleteGroups, versions 0 to 2. It removes groups that have no members,
// together with their offsets.
func (c *call) deleteGroups(req *kmsg.DeleteGroupsRequest) *kmsg.DeleteGroupsResponse {
	r := kmsg.NewPtrDeleteGroupsResponse()
	for _, name := range req.Groups {
		code := c.changeGroup(actionDeleteGroup, name, "", func(s *group.Shard) int16 { return s.Delete(name) })
		r.Groups = append(r.Groups, kmsg.DeleteGroupsResponseGroup{Group: name, ErrorCode: code})
	}
	return r
}
