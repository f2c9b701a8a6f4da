package test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/internal/testkit/wait"
)

type heartbeat = kmsg.ConsumerGroupHeartbeatRequest

func firstBeat(group, member string, topics ...string) *heartbeat {
	return &heartbeat{Version: 1, Group: group, MemberID: member, RebalanceTimeoutMillis: 600_000,
		SubscribedTopicNames: topics, Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{}}
}

// beat sends a heartbeat, and turns it into the next, in which the member has obeyed the reply.
func (w *wire) beat(req *heartbeat) *kmsg.ConsumerGroupHeartbeatResponse {
	r := w.ask(req).(*kmsg.ConsumerGroupHeartbeatResponse)
	obey(req, r)
	return r
}

func obey(req *heartbeat, r *kmsg.ConsumerGroupHeartbeatResponse) {
	if r.ErrorCode == 0 {
		req.MemberEpoch = r.MemberEpoch
	}
	if r.Assignment != nil {
		req.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		for _, t := range r.Assignment.Topics {
			req.Topics = append(req.Topics, kmsg.ConsumerGroupHeartbeatRequestTopic(t))
		}
	}
}

// owns sends a heartbeat, and returns the member's partitions.
func (w *wire) owns(req *heartbeat) (partitions []int32) {
	w.t.Helper()
	awaitCode(w.t, "a heartbeat of "+req.MemberID, nil, func() int16 { return w.beat(req).ErrorCode })
	for _, t := range req.Topics {
		partitions = append(partitions, t.Partitions...)
	}
	slices.Sort(partitions)
	return partitions
}

func alterGroup(group, name, value string) *kmsg.IncrementalAlterConfigsRequest {
	req := alter(group, name, value)
	req.Resources[0].ResourceType = kmsg.ConfigResourceTypeGroupConfig
	return req
}

func TestAPartitionChangesHandsOnlyOnceItIsReleased(t *testing.T) {
	l := startLocal(t)
	l.create("t", 2)
	a := firstBeat("g", "a", "t")
	b := firstBeat("g", "b", "t")
	equal(t, "the first member's", l.owns(a), []int32{0, 1})
	early := commit("g", "t", 1, "")
	early.Version = 9
	early.MemberID = "a"
	early.Generation = a.MemberEpoch
	equal(t, "the second member's", l.owns(b), nil)
	l.ask(a) // it misses this reply

	l.restart()
	equal(t, "the second member's at a new coordinator", l.owns(b), nil)
	equal(t, "what the first keeps", l.owns(a), []int32{0})
	equal(t, "the second member's before the release", l.owns(b), nil)
	described := l.ask(&kmsg.ConsumerGroupDescribeRequest{Groups: []string{"g"}}).(*kmsg.ConsumerGroupDescribeResponse)
	shown := described.Groups[0].Members[0].Assignment.TopicPartitions[0].Partitions
	equal(t, "what the first is shown with", shown, []int32{0, 1})
	l.ask(a)
	equal(t, "the first member's after it has missed its epoch", l.owns(a), []int32{0})
	equal(t, "the second member's after the release", l.owns(b), []int32{1})
	code(t, "a late commit for a partition that has stayed", l.commit(early), nil)
	early.Topics[0].Partitions[0].Partition = 1
	code(t, "a late commit for one that has moved", l.commit(early), kerr.StaleMemberEpoch)
}

// Like librdkafka, the member leaves out all that it has said before, even after a lost reply.
func TestAnAssignmentIsRepeatedUntilItIsConfirmed(t *testing.T) {
	l := startLocal(t)
	l.create("t", 1)
	a := firstBeat("g", "a", "t")
	l.owns(a)
	isTold := func(owned []kmsg.ConsumerGroupHeartbeatRequestTopic) bool {
		req := brief(a)
		req.Topics = owned
		var r *kmsg.ConsumerGroupHeartbeatResponse
		awaitCode(t, "a brief heartbeat", nil, func() int16 {
			r = l.ask(req).(*kmsg.ConsumerGroupHeartbeatResponse)
			return r.ErrorCode
		})
		return r.Assignment != nil
	}

	equal(t, "a repeat before any answer", isTold(nil), true)
	equal(t, "a repeat to a member that lacks it", isTold([]kmsg.ConsumerGroupHeartbeatRequestTopic{}), true)
	equal(t, "a repeat at its confirmation", isTold(a.Topics), false)
	equal(t, "a repeat after that", isTold(nil), false)
	l.restart()
	equal(t, "a repeat by a new coordinator", isTold(nil), true)
}

func TestAMemberThatClingsToAPartitionIsDropped(t *testing.T) {
	l := startLocal(t)
	l.create("t", 2)
	a := firstBeat("g", "a", "t")
	a.RebalanceTimeoutMillis = 100
	b := firstBeat("g", "b", "t")
	l.owns(a)
	wait.For(t, "both partitions", func() bool {
		l.ask(a)
		return len(l.owns(b)) == 2
	})
	code(t, "its next heartbeat", l.beat(a).ErrorCode, kerr.UnknownMemberID)
}

func TestAPatternFollowsTheTopics(t *testing.T) {
	l := startLocal(t)
	m := firstBeat("g", "m")
	m.SubscribedTopicRegex = new("in-.*")
	l.create("main-1", 1)
	equal(t, "without a match", l.owns(m), nil)
	l.create("in-1", 1)
	equal(t, "with a new topic", l.owns(m), []int32{0})
	l.ask(&kmsg.CreatePartitionsRequest{Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: "in-1", Count: 2}}})
	equal(t, "with a new partition", l.owns(m), []int32{0, 1})
	l.ask(deleteTopic("in-1"))
	equal(t, "after its deletion", l.owns(m), nil)
}

func TestAGroupChangesItsProtocolWhileItIsEmpty(t *testing.T) {
	l := startLocal(t)
	l.create("t", 1)
	code(t, "a commit", l.commit(commit("g", "t", 7, "")), nil)
	for range 2 {
		classic := l.ask(join("g", "")).(*kmsg.JoinGroupResponse)
		code(t, "a classic member", classic.ErrorCode, nil)
		m := firstBeat("g", "m", "t")
		contains(t, *l.beat(m).ErrorMessage, "stop them all first")
		l.ask(&kmsg.LeaveGroupRequest{Group: "g", MemberID: classic.MemberID})

		equal(t, "the partitions", l.owns(m), []int32{0})
		l.restart()
		refused := l.ask(join("g", "")).(*kmsg.JoinGroupResponse)
		code(t, "a classic member beside it", refused.ErrorCode, kerr.InconsistentGroupProtocol)
		m.MemberEpoch = -1
		l.owns(m)
		equal(t, "the offset", l.committed("g", "t").Offset, 7)
	}
}

func TestSubscriptionsCountTowardsATenantsRoom(t *testing.T) {
	l := startLocal(t)
	l.ask(alterGroup("acme.g", "consumer.session.timeout.ms", "1800000"))
	small := firstBeat("acme.g", "small", "t")
	l.owns(small)
	huge := strings.Repeat("x", 1_000_000)
	for i := 0; l.beat(firstBeat("acme.g", fmt.Sprint(i), huge)).ErrorCode != kerr.GroupMaxSizeReached.Code; i++ {
		if i > 100 {
			t.Fatal("a tenant's members have taken 100 MB")
		}
	}
	small.SubscribedTopicNames = []string{huge}
	awaitCode(t, "a member that grows", kerr.GroupMaxSizeReached, func() int16 { return l.beat(small).ErrorCode })
}

// brief is a heartbeat like librdkafka's, which leaves out all that it has said before.
func brief(of *heartbeat) *heartbeat {
	return &heartbeat{Version: 1, Group: of.Group, MemberID: of.MemberID, MemberEpoch: of.MemberEpoch,
		RebalanceTimeoutMillis: -1}
}

// missGrant leaves the member a with one partition of two. It has missed the reply that gave it the
// other, which is now meant for c.
func (l *local) missGrant() (a, c *heartbeat) {
	l.create("t", 2)
	a, b, c := firstBeat("g", "a", "t"), firstBeat("g", "b", "t"), firstBeat("g", "c", "t")
	l.owns(a)
	l.owns(b)
	l.owns(a)
	equal(l.t, "the member's first partitions", l.owns(a), []int32{0})
	b.MemberEpoch = -1
	l.owns(b)
	a.MemberEpoch = l.ask(brief(a)).(*kmsg.ConsumerGroupHeartbeatResponse).MemberEpoch
	equal(l.t, "the newcomer's", l.owns(c), nil)
	return a, c
}

// Like the real clients, the member lists its partitions only if a reply has changed them.
func TestAMissedGrantDoesNotBlockItsRevocation(t *testing.T) {
	l := startLocal(t)
	a, c := l.missGrant()
	for range 4 {
		before := fmt.Sprint(a.Topics)
		obey(a, l.beat(brief(a)))
		if fmt.Sprint(a.Topics) != before {
			l.owns(a)
			l.owns(a)
		}
	}
	equal(t, "the newcomer's", l.owns(c), []int32{1})
}

func TestAMemberThatIgnoresAGrantIsAskedForItsPartitions(t *testing.T) {
	l := startLocal(t)
	a, c := l.missGrant()
	awaitCode(t, "a brief heartbeat", kerr.NotCoordinator, func() int16 { return l.beat(brief(a)).ErrorCode })
	equal(t, "what it keeps", l.owns(a), []int32{0})
	equal(t, "the newcomer's", l.owns(c), []int32{1})
}
