package group

import (
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/table"
	"github.com/btrlog/btrlog/integrations/kafka/internal/txn"
)

// keepOffsets is how long a group without members keeps an offset.
const keepOffsets = 7 * 24 * time.Hour

// Partition names its topic by ID, so a new topic of the same name has no offsets.
type Partition = txn.Place

// Offset is what a consumer has committed.
type Offset struct {
	Offset   int64  `json:"offset"`
	Epoch    int32  `json:"epoch"`
	Metadata []byte `json:"metadata,omitempty"`
	Time     int64  `json:"time"`
	// Commit is that of the last transaction that has set the offset, so that none is applied
	// twice.
	Commit int64 `json:"commit,omitempty"`
}

func (g *group) key(p Partition) string {
	return fmt.Sprintf("%s%x/%d/%s", offsetKey, p.Topic, p.Index, g.name)
}

func (s *Shard) loadOffset(key string, value []byte) error {
	var topic []byte
	var p Partition
	var o Offset
	if _, err := fmt.Sscanf(key, offsetKey+"%x/%d/", &topic, &p.Index); err != nil {
		return err
	}
	copy(p.Topic[:], topic)
	err := json.Unmarshal(value, &o)
	name := strings.SplitN(key, "/", 4)[3] // it comes last, because it may have slashes
	s.make(name).setOffset(p, o)
	return err
}

// Commit stores offsets for the sender of a request, and returns an error code.
func (s *Shard) Commit(from *kmsg.OffsetCommitRequest, offsets map[Partition]Offset) int16 {
	defer s.lock()()
	g := s.groups[from.Group]
	if code := g.admitCommit(from, offsets); code != 0 {
		return code
	}
	if !s.hasRoom(from.Group, offsets) {
		return kerr.InvalidCommitOffsetSize.Code
	}

	changes := table.Changes{}
	for p, o := range offsets {
		g = s.make(from.Group)
		o.Time = time.Now().UnixMilli()
		o.Commit = g.offsets[p].Commit
		g.setOffset(p, o)
		changes[g.key(p)] = o
	}
	s.put(changes)
	s.supersede(from.Group, isIn(offsets)) // last, so that a takeover in between leaves some offset
	return 0
}

// admitCommit returns an error code. The group may be nil.
func (g *group) admitCommit(from *kmsg.OffsetCommitRequest, offsets map[Partition]Offset) int16 {
	const withEpochs = 9 // the first such version
	switch {
	case from.Generation < 0 && (g == nil || g.State == empty): // the consumer chooses its own partitions
		return 0
	case g == nil:
		return kerr.IllegalGeneration.Code
	case g.consumers[from.MemberID] != nil && from.Version < withEpochs:
		return kerr.UnsupportedVersion.Code
	case g.Modern:
		return g.admitOffsets(from.MemberID, from.Generation, offsets)
	}
	_, code := g.hear(from.MemberID, from.InstanceID, from.Generation)
	if code == 0 && g.State == completing {
		return kerr.RebalanceInProgress.Code
	}
	return code
}

// Offsets returns a copy of a group's offsets.
func (s *Shard) Offsets(name string) map[Partition]Offset {
	defer s.lock()()
	if g := s.groups[name]; g != nil {
		return maps.Clone(g.offsets)
	}
	return nil
}

func (g *group) dropOffsets(selects func(Partition, Offset) bool) {
	changes := table.Changes{}
	for p, o := range g.offsets {
		if selects(p, o) {
			g.grow(-g.sizeOf(o))
			delete(g.offsets, p)
			changes[g.key(p)] = nil
		}
	}
	if m := &g.shard.txns.markers; len(changes) > 0 && m.Deleted < m.Commit {
		m.Deleted = m.Commit
		changes[markersKey] = m
	}
	g.shard.put(changes)
}

func (g *group) drop() {
	g.grow(-g.counted)
	delete(g.shard.groups, g.name)
	g.shard.put(table.Changes{groupKey + g.name: nil})
}

// Delete removes a group without members, and returns an error code.
func (s *Shard) Delete(name string) int16 {
	defer s.lock()()
	g := s.groups[name]
	if g == nil {
		return kerr.GroupIDNotFound.Code
	}
	if g.State != empty {
		return kerr.NonEmptyGroup.Code
	}

	// Pending offsets go first. After a takeover between these records, their transaction could
	// otherwise bring the deleted group back.
	s.supersede(name, func(Partition) bool { return true })
	g.dropOffsets(func(Partition, Offset) bool { return true })
	g.drop()
	return 0
}

// DeleteOffsets removes a group's offsets for the partitions that are mapped to their topics'
// names. It spares the topics to which a member subscribes, and returns those, or an error code.
func (s *Shard) DeleteOffsets(name string, topicOf map[Partition]string) (subscribed map[string]bool, code int16) {
	defer s.lock()()
	g := s.groups[name]
	if g == nil {
		return nil, kerr.GroupIDNotFound.Code
	}
	if g.State != empty && g.Type != "consumer" {
		return nil, kerr.NonEmptyGroup.Code
	}
	subscribed = map[string]bool{}
	for _, m := range g.Members {
		topics, known := m.subscription()
		if !known {
			return nil, kerr.NonEmptyGroup.Code
		}
		for _, topic := range topics {
			subscribed[topic] = true
		}
	}
	for _, m := range g.consumers {
		for _, topic := range m.subscription() {
			subscribed[topic] = true
		}
	}

	goes := func(p Partition) bool { return topicOf[p] != "" && !subscribed[topicOf[p]] }
	s.supersede(name, goes)
	g.dropOffsets(func(p Partition, _ Offset) bool { return goes(p) })
	return subscribed, 0
}

// subscription returns the topics of a consumer. Its metadata begins with a version and their list.
func (m *member) subscription() (topics []string, known bool) {
	for _, p := range m.Protocols {
		r := kbin.Reader{Src: p.Metadata}
		r.Int16()
		for n := r.ArrayLen(); n > 0 && r.Ok(); n-- {
			topics = append(topics, r.String())
		}
		if !r.Ok() {
			return nil, false
		}
	}
	return topics, true
}

// Expire removes the offsets of deleted topics, and what a group has left a week ago.
func (s *Shard) Expire(now time.Time, exists func(topic [16]byte) bool) {
	defer s.lock()()
	s.txns.ended = [2]map[int64]int64{{}, s.txns.ended[0]}
	old := func(millis int64, age time.Duration) bool { return now.Sub(time.UnixMilli(millis)) > age }
	for _, g := range s.groups {
		g.dropOffsets(func(p Partition, o Offset) bool {
			return !exists(p.Topic) || g.State == empty && old(max(g.Changed, o.Time), keepOffsets)
		})
		if g.State == empty && len(g.offsets)+len(g.invited) == 0 && old(g.Changed, 10*time.Minute) {
			g.drop()
		}
	}
}
