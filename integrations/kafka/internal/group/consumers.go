package group

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/table"
)

// In the newer protocol, KIP-848, the shard computes a target for each member, and moves the member
// towards it in the replies to its heartbeats (reconcile.go). The members do not wait for each
// other.

const (
	consumerKey = "consumer/" // and MEMBER IN HEX/GROUP

	// In a heartbeat, these stand in the place of an epoch.
	joins, leaves, restarts = 0, -1, -2

	// eagerMillis is the interval of a member that waits for another to release a partition.
	eagerMillis = 500
	// confirmPatience is how long a revocation waits for a member to confirm what it was given.
	confirmPatience = 5 * time.Second
	// maxSubscription limits the bytes of one member's topics.
	maxSubscription = 1 << 20
)

// consumer is a member of the newer protocol. Its exported fields are stored.
type consumer struct {
	ID       string  `json:"id"`
	Instance *string `json:"instance,omitempty"`
	Rack     *string `json:"rack,omitempty"`
	Client   string  `json:"client"`
	Host     string  `json:"host"`
	Login    string  `json:"login,omitempty"`

	Session   int32    `json:"session_ms"`
	Rebalance int32    `json:"rebalance_ms"`
	Assignor  string   `json:"assignor,omitempty"`
	Topics    []string `json:"topics,omitempty"`
	Pattern   string   `json:"pattern,omitempty"`
	Matched   []string `json:"matched,omitempty"`

	Epoch    int32 `json:"epoch"`
	Previous int32 `json:"previous"`
	// The member owns both sets, and has been told to give up the second. Each partition has the
	// epoch in which the member got it.
	Assigned map[Partition]int32 `json:"assigned"`
	Revoking map[Partition]int32 `json:"revoking"`

	target     []Partition
	topicBytes int
	heard      time.Time
	revokeBy   time.Time
	matchedIn  uint64 // a Catalog.Version
	// hasConfirmed means that it has listed exactly Assigned since that last changed.
	hasConfirmed bool
	// deferredSince is when a revocation began to wait for that, or zero.
	deferredSince time.Time
}

// Topic is what an assignor must know of one.
type Topic struct {
	ID         [16]byte
	Partitions int32
}

// Catalog is the topics at one moment.
type Catalog struct {
	Version uint64 // rises with each change
	// Find returns zero if there is no such topic.
	Find func(name string) Topic
	// Match returns the sorted names that fit, and that the sender of the request may read.
	Match func(*regexp.Regexp) []string
}

// Beat is a heartbeat of the newer protocol, and what the gateway knows of it.
type Beat struct {
	Request             *kmsg.ConsumerGroupHeartbeatRequest
	Client, Host, Login string
	Session, Interval   int32 // the group's settings, in milliseconds
	// Catalog is called under the shard's lock, so that a group never sees an earlier one again.
	Catalog func() Catalog
}

var errClassicMembers = fmt.Errorf("%w The group has members of the classic protocol. To change its protocol, stop "+
	"them all first; the group keeps its offsets", kerr.GroupIDNotFound)

// Compile returns a client's pattern, which must match a whole name.
func Compile(pattern string) (*regexp.Regexp, error) {
	if len(pattern) > 16*maxName {
		return nil, errors.New("the pattern is too long")
	}
	if _, err := regexp.Compile(pattern); err != nil { // the brackets below could hide an unbalanced one
		return nil, err
	}
	return regexp.Compile("^(?:" + pattern + ")$")
}

// CheckBeat finds the faults of a heartbeat that do not depend on its group.
func CheckBeat(req *kmsg.ConsumerGroupHeartbeatRequest) error {
	invalid := func(why string) error { return fmt.Errorf("%w %s", kerr.InvalidRequest, why) }
	isBad := func(name *string) bool {
		return name != nil && (*name == "" || len(*name) > maxName || !utf8.ValidString(*name))
	}
	isNew := req.MemberEpoch == joins
	isUnnamed := isNew && req.Version == 0 && req.MemberID == ""
	switch {
	case req.Group == "", isBad(&req.MemberID) && !isUnnamed, isBad(req.InstanceID), isBad(req.RackID):
		return invalid("An id is empty or too long")
	case req.MemberEpoch < restarts, req.MemberEpoch == restarts && req.InstanceID == nil:
		return invalid("The member's epoch is invalid")
	case isNew && (req.RebalanceTimeoutMillis < 0 || req.Topics == nil || len(req.Topics) > 0):
		return invalid("A first heartbeat needs a timeout for rebalances, and an empty list of partitions")
	case isNew && req.SubscribedTopicNames == nil && req.SubscribedTopicRegex == nil:
		return invalid("A first heartbeat needs topics or a pattern")
	case bytesOf(req.SubscribedTopicNames) > maxSubscription:
		return invalid("The subscription has too many topics")
	case req.ServerAssignor != nil && assignors[*req.ServerAssignor] == nil:
		return fmt.Errorf("%w The assignors are uniform and range", kerr.UnsupportedAssignor)
	case req.SubscribedTopicRegex == nil:
		return nil
	}
	if _, err := Compile(*req.SubscribedTopicRegex); err != nil {
		return fmt.Errorf("%w %v", kerr.InvalidRegularExpression, err)
	}
	return nil
}

// Beat answers a heartbeat that has passed CheckBeat.
func (s *Shard) Beat(b Beat) (*kmsg.ConsumerGroupHeartbeatResponse, error) {
	defer s.lock()()
	req := b.Request
	g, err := s.groupFor(req)
	if err != nil {
		return nil, err
	}
	defer g.advance()
	m, err := g.sender(req)
	if err != nil {
		return nil, err
	}
	if req.MemberEpoch > 0 && req.Topics == nil && m.isOverdue() {
		return nil, kerr.NotCoordinator // after this, every client lists its partitions
	}
	r := &kmsg.ConsumerGroupHeartbeatResponse{MemberID: new(m.ID), MemberEpoch: req.MemberEpoch}
	m.heard = time.Now()

	switch {
	case req.MemberEpoch == leaves:
		g.dropConsumer(m)
		return r, nil
	case req.MemberEpoch == restarts: // its partitions wait for it until its session ends
		g.release(m.Revoking)
		m.Epoch = restarts
		g.saveConsumer(m)
		return r, nil
	case req.MemberEpoch != joins && bytesOf(req.SubscribedTopicNames) > m.topicBytes && s.full(g.name, 2):
		return nil, kerr.GroupMaxSizeReached
	}

	topics := b.Catalog()
	g.subscribe(m, b, topics)
	g.retarget(topics)
	if req.Topics != nil {
		m.hasConfirmed = m.ownsExactly(req.Topics)
	}
	if isNews := g.reconcile(m, req.Topics); isNews {
		m.hasConfirmed = false
	}
	r.MemberEpoch = m.Epoch
	r.HeartbeatIntervalMillis = b.Interval
	if len(m.Assigned) < len(m.target) {
		r.HeartbeatIntervalMillis = min(b.Interval, eagerMillis)
	}

	// Any reply may be lost, so each has the assignment until the member has confirmed it. After a
	// failure, Kafka's own client asks for it by sending all fields, but librdkafka does not.
	if isFull := req.RebalanceTimeoutMillis >= 0 && req.Topics != nil; isFull || !m.hasConfirmed {
		r.Assignment = &kmsg.ConsumerGroupHeartbeatResponseAssignment{}
		for _, t := range byTopic(slices.Collect(maps.Keys(m.Assigned))) {
			r.Assignment.Topics = append(r.Assignment.Topics,
				kmsg.ConsumerGroupHeartbeatResponseAssignmentTopic{TopicID: t.TopicID, Partitions: t.Partitions})
		}
	}
	return r, nil
}

// groupFor returns the group of a heartbeat. One without members takes the protocol of its first.
func (s *Shard) groupFor(req *kmsg.ConsumerGroupHeartbeatRequest) (*group, error) {
	g := s.groups[req.Group]
	switch {
	case g != nil && len(g.Members) > 0:
		return nil, errClassicMembers
	case req.MemberEpoch != joins && (g == nil || !g.Modern):
		// A restore may have lost the group. Unlike after Kafka's code, the member joins again.
		return nil, kerr.UnknownMemberID
	case req.MemberEpoch != joins:
		return g, nil
	case g == nil && s.full(req.Group, 1) || s.full(req.Group, 2):
		return nil, kerr.GroupMaxSizeReached
	}
	return s.make(req.Group), nil
}

// sender returns the member from which a heartbeat has come. It adds one that joins.
func (g *group) sender(req *kmsg.ConsumerGroupHeartbeatRequest) (*consumer, error) {
	m := g.consumers[req.MemberID]
	var static *consumer
	if req.InstanceID != nil {
		for _, other := range g.consumers {
			if other.Instance != nil && *other.Instance == *req.InstanceID {
				static = other
			}
		}
	}

	switch {
	case req.MemberEpoch == joins:
		return g.admitConsumer(req, m, static)
	case static != nil && static != m:
		return nil, kerr.FencedInstanceID
	case m == nil || req.InstanceID != nil && static == nil:
		return nil, kerr.UnknownMemberID
	case req.MemberEpoch < 0 || req.MemberEpoch == m.Epoch:
		return m, nil
	case req.MemberEpoch == m.Previous && m.Epoch > 0 && m.mayOwn(req.Topics): // it has missed a reply
		return m, nil
	}
	return nil, kerr.FencedMemberEpoch
}

// admitConsumer gets the members that have the id and the instance of one that joins, or nil.
func (g *group) admitConsumer(req *kmsg.ConsumerGroupHeartbeatRequest, m, static *consumer) (*consumer, error) {
	switch {
	case static != nil && static != m && (static.Epoch != restarts || m != nil):
		return nil, fmt.Errorf("%w Another process has this group.instance.id", kerr.UnreleasedInstanceID)
	case m != nil:
	case static != nil:
		m = static
		delete(g.consumers, m.ID)
		g.shard.put(table.Changes{g.keyOf(m): nil})
	case len(g.consumers) >= maxMembers:
		return nil, kerr.GroupMaxSizeReached
	default:
		m = &consumer{Instance: req.InstanceID, Assigned: map[Partition]int32{}, Revoking: map[Partition]int32{}}
		g.plan.isStale = true
	}
	m.ID = cmp.Or(req.MemberID, rand.Text())
	m.Epoch = joins
	g.consumers[m.ID] = m
	if g.State == empty {
		g.Modern = true
		g.Type = "consumer"
		g.State = stable
		g.save()
	}
	return m, nil
}

// subscribe takes the fields that a heartbeat has. A client leaves out those that are unchanged.
func (g *group) subscribe(m *consumer, b Beat, topics Catalog) {
	req := b.Request
	old := *m
	m.Client = strings.ToValidUTF8(fmt.Sprintf("%.200s", b.Client), "?")
	m.Host = b.Host
	m.Login = b.Login
	m.Session = b.Session
	m.Rack = cmp.Or(req.RackID, m.Rack)
	m.Assignor = *cmp.Or(req.ServerAssignor, &m.Assignor)
	m.Pattern = *cmp.Or(req.SubscribedTopicRegex, &m.Pattern)
	if req.RebalanceTimeoutMillis >= 0 {
		m.Rebalance = req.RebalanceTimeoutMillis
	}
	if req.SubscribedTopicNames != nil {
		m.Topics = slices.Compact(slices.Sorted(slices.Values(req.SubscribedTopicNames)))
		m.topicBytes = bytesOf(m.Topics)
	}

	if m.Pattern != old.Pattern || m.Pattern != "" && m.matchedIn != topics.Version {
		g.match(m, topics)
	}
	wantsOther := m.Assignor != old.Assignor || m.Pattern != old.Pattern || !slices.Equal(m.Topics, old.Topics)
	g.plan.isStale = g.plan.isStale || wantsOther
	if wantsOther || m.Session != old.Session || m.Rebalance != old.Rebalance {
		g.saveConsumer(m)
	}
}

// match finds the topics of a pattern for all members that share it and the login. Otherwise a new
// topic would first go to one of them as a whole.
func (g *group) match(m *consumer, c Catalog) {
	var names []string
	if pattern, err := Compile(m.Pattern); err == nil && m.Pattern != "" {
		names = c.Match(pattern)
	}
	for _, other := range g.consumers {
		if other.Pattern != m.Pattern || other.Login != m.Login {
			continue
		}
		other.matchedIn = c.Version
		if !slices.Equal(other.Matched, names) {
			other.Matched = names
			g.plan.isStale = true
			g.saveConsumer(other)
		}
	}
}

func (g *group) keyOf(m *consumer) string { return fmt.Sprintf("%s%x/%s", consumerKey, m.ID, g.name) }

func (g *group) saveConsumer(m *consumer) {
	g.shard.put(table.Changes{g.keyOf(m): m})
	g.savedAt = g.shard.table.LSN
}

func (s *Shard) loadConsumer(key string, value []byte) error {
	_, name, _ := strings.Cut(strings.TrimPrefix(key, consumerKey), "/")
	g := s.make(name)
	m := new(consumer)
	if err := json.Unmarshal(value, m); err != nil {
		return err
	}
	if m.Assigned == nil || m.Revoking == nil {
		return errors.New("the member lacks its partitions")
	}
	m.topicBytes = bytesOf(m.Topics)
	g.consumers[m.ID] = m
	return nil
}

func (g *group) dropConsumer(m *consumer) {
	g.release(m.Assigned)
	g.release(m.Revoking)
	delete(g.consumers, m.ID)
	g.shard.put(table.Changes{g.keyOf(m): nil})
	g.Generation++
	if len(g.consumers) == 0 {
		g.State = empty
	}
	g.save()
}

// dropLateConsumers removes those that are silent, or do not give up their partitions in time.
func (g *group) dropLateConsumers(now time.Time) {
	for _, m := range g.consumers {
		isSilent := now.Sub(m.heard) > millis(m.Session)
		clings := len(m.Revoking) > 0 && now.After(m.revokeBy)
		if isSilent || clings {
			g.dropConsumer(m)
		}
	}
}

func (m *consumer) renew(now time.Time) {
	m.heard = now
	m.revokeBy = now.Add(millis(m.Rebalance))
}

// evict removes a member for an operator, and returns an error code.
func (g *group) evict(id string, instance *string) int16 {
	for _, m := range g.consumers {
		isInstance := instance != nil && m.Instance != nil && *m.Instance == *instance
		switch {
		case isInstance && id != "" && id != m.ID:
			return kerr.FencedInstanceID.Code
		case isInstance, instance == nil && id == m.ID:
			g.dropConsumer(m)
			return 0
		}
	}
	return kerr.UnknownMemberID.Code
}

func bytesOf(names []string) (n int) {
	for _, name := range names {
		n += 16 + len(name)
	}
	return n
}

func (m *consumer) bytes() int {
	return 1000 + len(m.Pattern) + m.topicBytes + maxName*len(m.Matched) + 200*(len(m.Assigned)+len(m.Revoking))
}
