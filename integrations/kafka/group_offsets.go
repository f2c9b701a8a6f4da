package kafka

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/group"
)

// maxOffsetMetadata limits the note that a consumer may store with an offset.
const maxOffsetMetadata = 4096

// consumed returns the key under which a group keeps a partition's offset, or an error code.
func (c *call) consumed(topic string, index int32, r right) (group.Partition, int16) {
	t, err := c.topic(topic, r)
	if err != nil {
		code, _ := c.gateway.explain(err, nil)
		return group.Partition{}, code
	}
	if index < 0 || index >= t.Partitions {
		return group.Partition{}, kerr.UnknownTopicOrPartition.Code
	}
	return group.Partition{Topic: t.ID, Index: index}, 0
}

// addOffset checks one offset of a commit, and returns an error code.
func (c *call) addOffset(
	offsets map[group.Partition]group.Offset, topic string, in kmsg.OffsetCommitRequestTopicPartition,
) int16 {
	p, code := c.consumed(topic, in.Partition, toRead)
	metadata := *cmp.Or(in.Metadata, new(""))
	if len(metadata) > maxOffsetMetadata {
		return cmp.Or(code, kerr.OffsetMetadataTooLarge.Code)
	}
	if code == 0 {
		offsets[p] = group.Offset{Offset: in.Offset, Epoch: in.LeaderEpoch, Metadata: []byte(metadata)}
	}
	return code
}

// offsetCommit answers OffsetCommit, versions 2 to 9. It stores the offsets of all valid
// partitions, and replies once they are committed in the shard's log. While a group has members,
// only those may commit. The retention time of older versions is ignored.
func (c *call) offsetCommit(req *kmsg.OffsetCommitRequest) *kmsg.OffsetCommitResponse {
	r := kmsg.NewPtrOffsetCommitResponse()
	offsets := map[group.Partition]group.Offset{}
	for _, topic := range req.Topics {
		out := kmsg.OffsetCommitResponseTopic{Topic: topic.Topic}
		for _, in := range topic.Partitions {
			code := c.addOffset(offsets, topic.Topic, in)
			out.Partitions = append(out.Partitions,
				kmsg.OffsetCommitResponseTopicPartition{Partition: in.Partition, ErrorCode: code})
		}
		r.Topics = append(r.Topics, out)
	}
	code := c.codeOf(req.Group, toRead, func(s *group.Shard) int16 { return s.Commit(req, offsets) })
	// A partition's own error goes before that of the group.
	for _, topic := range r.Topics {
		for i, p := range topic.Partitions {
			topic.Partitions[i].ErrorCode = cmp.Or(p.ErrorCode, code)
		}
	}
	return r
}

// allOf lists the partitions that have an offset, as a request would.
func (c *call) allOf(offsets map[group.Partition]group.Offset) (all []kmsg.OffsetFetchRequestGroupTopic) {
	indexes := map[string][]int32{}
	for p := range offsets {
		if t, err := c.topicByID(p.Topic, toDescribe); err == nil {
			indexes[t.Name] = append(indexes[t.Name], p.Index)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(indexes)) {
		slices.Sort(indexes[name])
		all = append(all, kmsg.OffsetFetchRequestGroupTopic{Topic: name, Partitions: indexes[name]})
	}
	return all
}

// offsetFetch answers OffsetFetch, versions 1 to 9. From version 8 on, a request has several
// groups.
func (c *call) offsetFetch(req *kmsg.OffsetFetchRequest) *kmsg.OffsetFetchResponse {
	r := kmsg.NewPtrOffsetFetchResponse()
	if req.Version >= 8 {
		seen := once[string]{}
		for _, in := range req.Groups {
			if seen.first(in.Group) {
				r.Groups = append(r.Groups, c.offsetsOf(in, req.RequireStable))
			}
		}
		return r
	}

	in := kmsg.OffsetFetchRequestGroup{Group: req.Group, MemberEpoch: -1}
	if req.Topics != nil {
		in.Topics = make([]kmsg.OffsetFetchRequestGroupTopic, len(req.Topics))
	}
	for i, topic := range req.Topics {
		in.Topics[i] = kmsg.OffsetFetchRequestGroupTopic{Topic: topic.Topic, Partitions: topic.Partitions}
	}
	found := c.offsetsOf(in, req.RequireStable)
	r.ErrorCode = found.ErrorCode
	for _, topic := range found.Topics {
		out := kmsg.OffsetFetchResponseTopic{Topic: topic.Topic}
		for _, p := range topic.Partitions {
			out.Partitions = append(out.Partitions, kmsg.OffsetFetchResponseTopicPartition(p))
		}
		r.Topics = append(r.Topics, out)
	}
	return r
}

// offsetsOf returns a group's committed offsets: those of the named partitions, or all if the list
// of topics is null. A partition without one gets −1 and no error, also if it does not exist. A
// client that needs stable offsets must ask again for those that a transaction may yet move.
func (c *call) offsetsOf(in kmsg.OffsetFetchRequestGroup, needsStable bool) kmsg.OffsetFetchResponseGroup {
	r := kmsg.OffsetFetchResponseGroup{Group: in.Group}
	var found group.Committed
	r.ErrorCode = c.codeOf(in.Group, toDescribe, func(s *group.Shard) (code int16) {
		found, code = s.Fetch(in.Group, in.MemberID, in.MemberEpoch)
		if needsStable && found.HasGap && c.gateway.catalog.View().HasTransactions {
			return kerr.CoordinatorLoadInProgress.Code
		}
		return code
	})
	// An admin client sends neither by default, and needs the true code.
	if isConsumer := needsStable || in.MemberEpoch > 0; isConsumer {
		r.ErrorCode = c.keepAsking(r.ErrorCode)
	}
	if in.Topics == nil && r.ErrorCode == 0 {
		in.Topics = c.allOf(found.Offsets)
	}

	seen := once[group.Partition]{}
	for _, topic := range in.Topics {
		out := kmsg.OffsetFetchResponseGroupTopic{Topic: topic.Topic}
		for _, index := range topic.Partitions {
			p, code := c.consumed(topic.Topic, index, toDescribe)
			if code == kerr.UnknownTopicOrPartition.Code {
				code = 0
			}
			if needsStable && found.Pending[p] {
				code = kerr.UnstableOffsetCommit.Code
			}
			o, committed := found.Offsets[p]
			if committed && !seen.first(p) {
				continue
			}
			code = cmp.Or(r.ErrorCode, code) // version 1 has no code for the group
			if code != 0 || !committed {
				o = group.Offset{Offset: -1, Epoch: -1}
			}
			out.Partitions = append(out.Partitions,
				kmsg.OffsetFetchResponseGroupTopicPartition{Partition: index, Offset: o.Offset, LeaderEpoch: o.Epoch,
					Metadata: new(string(o.Metadata)), ErrorCode: code})
		}
		r.Topics = append(r.Topics, out)
	}
	return r
}

// keepAsking replaces an error code after which librdkafka would not ask for its offsets again. Its
// new partitions would then stay unread until the next rebalance. It repeats the request for a
// coordinator that is loading, and looks for the right one when its connection ends.
func (c *call) keepAsking(code int16) int16 {
	if code != kerr.NotCoordinator.Code || !c.conn.isLibrdkafka.Load() {
		return code
	}
	c.hangUp = true
	return kerr.CoordinatorLoadInProgress.Code
}

// offsetDelete answers OffsetDelete, version 0. It removes some offsets of a group, except those
// of the topics to which a member subscribes.
func (c *call) offsetDelete(req *kmsg.OffsetDeleteRequest) *kmsg.OffsetDeleteResponse {
	r := kmsg.NewPtrOffsetDeleteResponse()
	topicOf := map[group.Partition]string{}
	for _, topic := range req.Topics {
		out := kmsg.OffsetDeleteResponseTopic{Topic: topic.Topic}
		for _, in := range topic.Partitions {
			p, code := c.consumed(topic.Topic, in.Partition, toRead)
			if code == 0 {
				topicOf[p] = topic.Topic
			}
			out.Partitions = append(out.Partitions,
				kmsg.OffsetDeleteResponseTopicPartition{Partition: in.Partition, ErrorCode: code})
		}
		r.Topics = append(r.Topics, out)
	}
	var subscribed map[string]bool
	topics := slices.Compact(slices.Sorted(maps.Values(topicOf)))
	detail := fmt.Sprintf("%d partitions of %s", len(topicOf), strings.Join(topics, ", "))
	code := c.changeGroup(actionDeleteOffsets, req.Group, detail, func(s *group.Shard) (code int16) {
		subscribed, code = s.DeleteOffsets(req.Group, topicOf)
		return code
	})
	if code != 0 {
		return &kmsg.OffsetDeleteResponse{ErrorCode: code}
	}
	for _, topic := range r.Topics {
		for i, p := range topic.Partitions {
			if subscribed[topic.Topic] {
				topic.Partitions[i].ErrorCode = cmp.Or(p.ErrorCode, kerr.GroupSubscribedToTopic.Code)
			}
		}
	}
	return r
}
