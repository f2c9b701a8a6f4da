package kafka

import (
	"cmp"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/group"
	"github.com/btrlog/btrlog/internal/auth"
)

// maxOffsetMetadata limits the note that a consumer may store with an offset.
const maxOffsetMetadata = 4096

// consumed returns the key under which a group keeps a partition's offset, or an error code.
func (c *call) consumed(topic string, index int32, ops auth.Ops) (group.Partition, int16) {
	t, err := c.topic(topic, ops)
	if err != nil {
		code, _ := c.gateway.explain(err, nil)
		return group.Partition{}, code
	}
	if index < 0 || index >= t.Partitions {
		return group.Partition{}, kerr.UnknownTopicOrPartition.Code
	}
	return group.Partition{Topic: t.ID, Index: index}, 0
}

// offsetCommit answers OffsetCommit, versions 2 to 8. It stores the offsets of all valid
// partitions, and replies once they are committed in the shard's log. While a group has members,
// only those may commit. The retention time of older versions is ignored.
func (c *call) offsetCommit(req *kmsg.OffsetCommitRequest) *kmsg.OffsetCommitResponse {
	r := kmsg.NewPtrOffsetCommitResponse()
	offsets := map[group.Partition]group.Offset{}
	for _, topic := range req.Topics {
		out := kmsg.OffsetCommitResponseTopic{Topic: topic.Topic}
		for _, in := range topic.Partitions {
			p, code := c.consumed(topic.Topic, in.Partition, auth.Read)
			if metadata := *cmp.Or(in.Metadata, new("")); len(metadata) > maxOffsetMetadata {
				code = cmp.Or(code, kerr.OffsetMetadataTooLarge.Code)
			} else if code == 0 {
				offsets[p] = group.Offset{Offset: in.Offset, Epoch: in.LeaderEpoch, Metadata: []byte(metadata)}
			}
			out.Partitions = append(out.Partitions,
				kmsg.OffsetCommitResponseTopicPartition{Partition: in.Partition, ErrorCode: code})
		}
		r.Topics = append(r.Topics, out)
	}
	code := c.codeOf(req.Group, auth.Read, func(s *group.Shard) int16 { return s.Commit(req, offsets) })
	// A partition's own error goes before that of the group.
	for _, topic := range r.Topics {
		for i, p := range topic.Partitions {
			topic.Partitions[i].ErrorCode = cmp.Or(p.ErrorCode, code)
		}
	}
	return r
}

// allOf lists the partitions that have an offset, as a request would.
func (c *call) allOf(offsets map[group.Partition]group.Offset) (all []kmsg.OffsetFetchRequestTopic) {
	indexes := map[string][]int32{}
	for p := range offsets {
		if t, err := c.topicByID(p.Topic, mayDescribe); err == nil {
			indexes[t.Name] = append(indexes[t.Name], p.Index)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(indexes)) {
		slices.Sort(indexes[name])
		all = append(all, kmsg.OffsetFetchRequestTopic{Topic: name, Partitions: indexes[name]})
	}
	return all
}

// offsetFetch answers OffsetFetch, versions 1 to 7, with a group's committed offsets: those of the
// named partitions, or all if the list of topics is null. A partition without one gets −1 and no
// error, also if it does not exist.
func (c *call) offsetFetch(req *kmsg.OffsetFetchRequest) *kmsg.OffsetFetchResponse {
	r := kmsg.NewPtrOffsetFetchResponse()
	seen := once[group.Partition]{}
	var offsets map[group.Partition]group.Offset
	r.ErrorCode = c.onGroup(req.Group, mayDescribe, func(s *group.Shard) { offsets = s.Offsets(req.Group) })
	if req.Topics == nil && r.ErrorCode == 0 {
		req.Topics = c.allOf(offsets)
	}
	for _, topic := range req.Topics {
		out := kmsg.OffsetFetchResponseTopic{Topic: topic.Topic}
		for _, index := range topic.Partitions {
			p, code := c.consumed(topic.Topic, index, mayDescribe)
			if code == kerr.UnknownTopicOrPartition.Code {
				code = 0
			}
			o, committed := offsets[p]
			if committed && !seen.first(p) {
				continue
			}
			code = cmp.Or(r.ErrorCode, code) // version 1 has no code for the group
			if code != 0 || !committed {
				o = group.Offset{Offset: -1, Epoch: -1}
			}
			out.Partitions = append(out.Partitions,
				kmsg.OffsetFetchResponseTopicPartition{Partition: index, Offset: o.Offset, LeaderEpoch: o.Epoch,
					Metadata: new(string(o.Metadata)), ErrorCode: code})
		}
		r.Topics = append(r.Topics, out)
	}
	return r
}

// offsetDelete answers OffsetDelete, version 0. It removes some offsets of a group, except those
// of the topics to which a member subscribes.
func (c *call) offsetDelete(req *kmsg.OffsetDeleteRequest) *kmsg.OffsetDeleteResponse {
	r := kmsg.NewPtrOffsetDeleteResponse()
	topicOf := map[group.Partition]string{}
	for _, topic := range req.Topics {
		out := kmsg.OffsetDeleteResponseTopic{Topic: topic.Topic}
		for _, in := range topic.Partitions {
			p, code := c.consumed(topic.Topic, in.Partition, auth.Read)
			if code == 0 {
				topicOf[p] = topic.Topic
			}
			out.Partitions = append(out.Partitions,
				kmsg.OffsetDeleteResponseTopicPartition{Partition: in.Partition, ErrorCode: code})
		}
		r.Topics = append(r.Topics, out)
	}
	var subscribed map[string]bool
	code := c.codeOf(req.Group, auth.Delete, func(s *group.Shard) (code int16) {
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
