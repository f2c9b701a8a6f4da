package group

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// plan is what the targets of a group's members were computed from. None of that is stored: the
// assignors find the same targets again, or others that are as good.
type plan struct {
	isStale bool // a member has joined since, or has changed its wishes
	epoch   int32
	version uint64
	topics  map[string]Topic // nil before the first
	// taken has the partitions that some member owns. No other gets one of them.
	taken map[Partition]bool
}

// resumeConsumers rebuilds the plan of a group that was read from the log.
func (g *group) resumeConsumers() {
	g.plan.epoch = g.Generation
	for _, m := range g.consumers {
		m.target = slices.SortedFunc(maps.Keys(m.Assigned), inOrder)
		for p := range m.Assigned {
			g.plan.taken[p] = true
		}
		for p := range m.Revoking {
			g.plan.taken[p] = true
		}
	}
	if g.Modern && len(g.consumers) == 0 { // its last record was not committed
		g.State = empty
	}
}

func inOrder(a, b Partition) int {
	return cmp.Or(bytes.Compare(a.Topic[:], b.Topic[:]), cmp.Compare(a.Index, b.Index))
}

// subscription returns the names of a member's topics.
func (m *consumer) subscription() []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(m.Topics, m.Matched))))
}

// sortedConsumers puts static members in an order that their restarts do not change.
func (g *group) sortedConsumers() []*consumer {
	return slices.SortedFunc(maps.Values(g.consumers), func(a, b *consumer) int {
		return cmp.Or(cmp.Compare(*cmp.Or(a.Instance, &a.ID), *cmp.Or(b.Instance, &b.ID)), cmp.Compare(a.ID, b.ID))
	})
}

// retarget begins the group's next epoch if its members or their topics have changed.
func (g *group) retarget(c Catalog) {
	hasShrunk := g.plan.epoch < g.Generation // a member's end has begun an epoch already
	isDue := hasShrunk || g.plan.isStale
	if c.Version == g.plan.version && !isDue {
		return
	}
	g.plan.version = c.Version

	members := g.sortedConsumers()
	topics := map[string]Topic{}
	wishes := make([]wish, len(members))
	for i, m := range members {
		wishes[i].had = m.target
		for _, name := range m.subscription() {
			if t := c.Find(name); t.Partitions > 0 {
				topics[name] = t
				wishes[i].topics = append(wishes[i].topics, t)
			}
		}
	}
	if !isDue && g.plan.topics != nil && maps.Equal(topics, g.plan.topics) {
		return
	}

	isNew := g.plan.isStale
	g.plan.isStale = false
	g.plan.topics = topics
	g.Protocol = preferredAssignor(members)
	for i, target := range assignors[g.Protocol](wishes) {
		slices.SortFunc(target, inOrder)
		isNew = isNew || !hasShrunk && !slices.Equal(target, members[i].target)
		members[i].target = target
	}
	if isNew {
		g.Generation = max(g.Generation, 1) + 1 // as in Kafka, a new group has had epoch 1
		g.save()
	}
	g.plan.epoch = g.Generation
}

// reconcile takes a member one step towards its target, and reports whether its partitions have
// changed. It first gives up what it must lose, and only then gets the group's epoch and what is
// free. The list of what it owns is nil if that is as before.
func (g *group) reconcile(m *consumer, owned []kmsg.ConsumerGroupHeartbeatRequestTopic) (isNews bool) {
	hasReleased := len(m.Revoking) > 0
	if hasReleased && m.mayCling(owned) {
		return false
	}
	g.release(m.Revoking)

	surplus := m.surplus()
	if m.defers(surplus) {
		return false
	}
	for _, p := range surplus {
		m.Revoking[p] = m.Assigned[p]
		delete(m.Assigned, p)
		isNews = true
	}
	if !m.mayCling(owned) {
		g.release(m.Revoking)
	}
	if len(m.Revoking) > 0 {
		m.renew(time.Now())
		g.saveConsumer(m)
		return true
	}

	isBehind := m.Epoch != g.Generation
	if isBehind {
		m.Previous = m.Epoch
		m.Epoch = g.Generation
	}
	for _, p := range m.target {
		if !g.plan.taken[p] {
			g.plan.taken[p] = true
			m.Assigned[p] = m.Epoch
			isNews = true
		}
	}
	if isNews || isBehind || hasReleased {
		g.saveConsumer(m)
	}
	return isNews
}

// surplus returns the partitions that a member has been given, and that its target lacks.
func (m *consumer) surplus() (partitions []Partition) {
	for p := range m.Assigned {
		if _, stays := slices.BinarySearchFunc(m.target, p, inOrder); !stays {
			partitions = append(partitions, p)
		}
	}
	return partitions
}

// defers reports whether a revocation must wait until the member has confirmed its assignment.
// Clients answer only what is a change to them. So one that has missed a grant would never answer
// its revocation, and one that is about to obey the grant would share the partition with its next
// owner. A client may also be unable to obey, so the wait has a limit.
func (m *consumer) defers(surplus []Partition) bool {
	mustWait := len(surplus) > 0 && !m.hasConfirmed && m.Epoch != joins && !m.isOverdue()
	switch {
	case !mustWait:
		m.deferredSince = time.Time{}
	case m.deferredSince.IsZero():
		m.deferredSince = time.Now()
	}
	return mustWait
}

// isOverdue reports whether a revocation has waited long enough. The member's next list decides.
func (m *consumer) isOverdue() bool {
	return !m.deferredSince.IsZero() && time.Since(m.deferredSince) > confirmPatience
}

// mayCling reports whether a member may still have a partition that it must give up.
func (m *consumer) mayCling(owned []kmsg.ConsumerGroupHeartbeatRequestTopic) bool {
	return owned == nil || countIn(m.Revoking, owned) > 0
}

// release empties one of a member's sets.
func (g *group) release(owned map[Partition]int32) {
	for p := range owned {
		delete(g.plan.taken, p)
	}
	clear(owned)
}

func countIn(set map[Partition]int32, owned []kmsg.ConsumerGroupHeartbeatRequestTopic) (n int) {
	for _, t := range owned {
		for _, index := range t.Partitions {
			if _, has := set[Partition{Topic: t.TopicID, Index: index}]; has {
				n++
			}
		}
	}
	return n
}

func countListed(owned []kmsg.ConsumerGroupHeartbeatRequestTopic) (n int) {
	for _, t := range owned {
		n += len(t.Partitions)
	}
	return n
}

// mayOwn reports whether a member lists only partitions that it has.
func (m *consumer) mayOwn(owned []kmsg.ConsumerGroupHeartbeatRequestTopic) bool {
	return owned != nil && countIn(m.Assigned, owned)+countIn(m.Revoking, owned) == countListed(owned)
}

// ownsExactly reports whether a member lists its assignment, and nothing else.
func (m *consumer) ownsExactly(owned []kmsg.ConsumerGroupHeartbeatRequestTopic) bool {
	return countListed(owned) == len(m.Assigned) && countIn(m.Assigned, owned) == len(m.Assigned)
}

// admitOffsets returns an error code unless a member may commit offsets, or with nil fetch them. An
// earlier epoch will do for the partitions that it has owned since then. Otherwise each rebalance
// would fail the transactions of members that it does not affect.
func (g *group) admitOffsets(id string, epoch int32, offsets map[Partition]Offset) int16 {
	m := g.consumers[id]
	switch {
	case m == nil:
		return kerr.UnknownMemberID.Code
	case epoch == m.Epoch:
		return 0
	case epoch > m.Epoch || offsets == nil:
		return kerr.StaleMemberEpoch.Code
	}
	for p := range offsets {
		if since := cmp.Or(m.Assigned[p], m.Revoking[p]); since == 0 || since > epoch {
			return kerr.StaleMemberEpoch.Code
		}
	}
	return 0
}

// shownState returns Kafka's name for the state of a group of either protocol.
func (g *group) shownState() string {
	for _, m := range g.consumers {
		switch {
		case g.plan.epoch < g.Generation:
			return "Assigning"
		case m.Epoch != g.Generation || len(m.Assigned) != len(m.target):
			return "Reconciling"
		}
	}
	return g.State
}

// byTopic leaves out the topics' names.
func byTopic(partitions []Partition) (topics []kmsg.AssignmentTopicPartition) {
	for _, p := range slices.SortedFunc(slices.Values(partitions), inOrder) {
		if len(topics) == 0 || topics[len(topics)-1].TopicID != p.Topic {
			topics = append(topics, kmsg.AssignmentTopicPartition{TopicID: p.Topic})
		}
		last := &topics[len(topics)-1]
		last.Partitions = append(last.Partitions, p.Index)
	}
	return topics
}

// DescribeConsumers describes a group of the newer protocol, without the names of assigned topics.
func (s *Shard) DescribeConsumers(name string) (kmsg.ConsumerGroupDescribeResponseGroup, error) {
	const ofNewerProtocol = 1
	defer s.lock()()
	d := kmsg.NewConsumerGroupDescribeResponseGroup()
	g := s.groups[name]
	if g == nil || !g.Modern { // tools then ask for a classic one
		return d, fmt.Errorf("%w There is no group %q of the protocol consumer", kerr.GroupIDNotFound, name)
	}
	d.State = g.shownState()
	d.Epoch = g.Generation
	d.AssignmentEpoch = g.plan.epoch
	d.AssignorName = g.Protocol
	for _, m := range g.sortedConsumers() {
		// What a member has yet to give up is shown too, so that an operator sees who blocks.
		owned := slices.AppendSeq(slices.Collect(maps.Keys(m.Assigned)), maps.Keys(m.Revoking))
		d.Members = append(d.Members, kmsg.ConsumerGroupDescribeResponseGroupMember{
			MemberID:             m.ID,
			InstanceID:           m.Instance,
			RackID:               m.Rack,
			MemberEpoch:          m.Epoch,
			ClientID:             m.Client,
			ClientHost:           m.Host,
			SubscribedTopics:     m.Topics,
			SubscribedTopicRegex: new(m.Pattern),
			Assignment:           kmsg.Assignment{TopicPartitions: byTopic(owned)},
			TargetAssignment:     kmsg.Assignment{TopicPartitions: byTopic(m.target)},
			MemberType:           ofNewerProtocol,
		})
	}
	return d, nil
}
