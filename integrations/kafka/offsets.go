package kafka

import (
	"cmp"
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/partition"
	"github.com/btrlog/btrlog/internal/auth"
)

// query is a question about one partition, whose answer must not be stale.
type query struct {
	target
	ask    func(context.Context, *target) (partition.Found, error)
	answer func(found partition.Found, code int16) // everything is −1 after an error
}

func (c *call) query(all []query) {
	ctx, found := c.limited(c.ctx, patience), make([]partition.Found, len(all))
	inParallel(len(all), func(i int) {
		if q := &all[i]; q.ready(ctx) {
			found[i], q.err = q.ask(ctx, &q.target)
		}
	})
	for i, q := range all {
		if c.vouch(&q.target); q.err != nil {
			found[i] = partition.Found{Offset: -1, Time: -1, Epoch: -1}
		}
		q.answer(found[i], c.code(&q.target))
	}
}

// searchBytes is about what a search by time reads.
const searchBytes = 256 << 10

func (c *call) offsetAt(ctx context.Context, t *target, time int64) (partition.Found, error) {
	switch {
	case time == -1:
		return partition.Found{Offset: t.value.End(), Time: -1, Epoch: t.term}, nil
	case time == -2:
		return partition.Found{Offset: t.value.Start(), Time: -1}, nil
	case time < -3:
		return partition.Found{}, kerr.UnsupportedVersion
	case !c.afford(ctx, auth.Rates{ReadBytes: 1}) || !c.searches.Take(ctx, c.user, 1):
		return partition.Found{}, kerr.RequestTimedOut
	}
	defer c.searches.Return(c.user, 1)
	if c.user.Charge(auth.Rates{ReadBytes: searchBytes}); time == -3 {
		return t.value.Latest(ctx)
	}
	return t.value.AtTime(ctx, time)
}

func (c *call) listOffsets(req *kmsg.ListOffsetsRequest) *kmsg.ListOffsetsResponse {
	r, all := kmsg.NewPtrListOffsetsResponse(), []query{}
	for _, topic := range req.Topics {
		t, err := c.topic(topic.Topic, auth.Read|auth.Monitor)
		outs := make([]kmsg.ListOffsetsResponseTopicPartition, len(topic.Partitions))
		r.Topics = append(r.Topics, kmsg.ListOffsetsResponseTopic{Topic: topic.Topic, Partitions: outs})
		for i, in := range topic.Partitions {
			all = append(all, query{c.target(t, err, in.Partition, in.CurrentLeaderEpoch),
				func(ctx context.Context, t *target) (partition.Found, error) {
					return c.offsetAt(ctx, t, in.Timestamp)
				},
				func(f partition.Found, code int16) {
					outs[i] = kmsg.ListOffsetsResponseTopicPartition{Partition: in.Partition, ErrorCode: code,
						Offset: f.Offset, Timestamp: f.Time, LeaderEpoch: f.Epoch}
				}})
		}
	}
	c.query(all)
	return r
}

// offsetForLeaderEpoch is how a consumer asks whether what it has read was truncated. That never
// happens, so every epoch is said to reach the high watermark.
func (c *call) offsetForLeaderEpoch(req *kmsg.OffsetForLeaderEpochRequest) *kmsg.OffsetForLeaderEpochResponse {
	r, all := kmsg.NewPtrOffsetForLeaderEpochResponse(), []query{}
	for _, topic := range req.Topics {
		t, err := c.topic(topic.Topic, auth.Read)
		outs := make([]kmsg.OffsetForLeaderEpochResponseTopicPartition, len(topic.Partitions))
		r.Topics = append(r.Topics, kmsg.OffsetForLeaderEpochResponseTopic{Topic: topic.Topic, Partitions: outs})
		for i, in := range topic.Partitions {
			all = append(all, query{c.target(t, err, in.Partition, in.CurrentLeaderEpoch),
				func(_ context.Context, t *target) (partition.Found, error) {
					if in.LeaderEpoch < 0 || in.LeaderEpoch > t.term {
						return partition.Found{Offset: -1, Epoch: -1}, nil
					}
					return partition.Found{Offset: t.value.End(), Epoch: in.LeaderEpoch}, nil
				},
				func(f partition.Found, code int16) {
					outs[i] = kmsg.OffsetForLeaderEpochResponseTopicPartition{Partition: in.Partition, ErrorCode: code,
						EndOffset: f.Offset, LeaderEpoch: f.Epoch}
				}})
		}
	}
	c.query(all)
	return r
}

func (c *call) deleteRecords(req *kmsg.DeleteRecordsRequest) *kmsg.DeleteRecordsResponse {
	r, all := kmsg.NewPtrDeleteRecordsResponse(), []query{}
	for _, topic := range req.Topics {
		t, err := c.topic(topic.Topic, auth.Trim)
		if err = cmp.Or(err, c.pay(auth.Rates{Opens: 1})); err == nil && t.Settings.Policy().Compact &&
			!t.Settings.Policy().Delete {
			err = fmt.Errorf("%w The topic is only compacted", kerr.PolicyViolation)
		}
		outs := make([]kmsg.DeleteRecordsResponseTopicPartition, len(topic.Partitions))
		r.Topics = append(r.Topics, kmsg.DeleteRecordsResponseTopic{Topic: topic.Topic, Partitions: outs})
		for i, in := range topic.Partitions {
			all = append(all, query{c.target(t, err, in.Partition, -1),
				func(_ context.Context, t *target) (partition.Found, error) {
					if in.Offset == -1 {
						in.Offset = t.value.End()
					}
					err := t.value.DeleteBefore(c.gateway.ctx,
						in.Offset) // a client that hangs up must not end the writer
					return partition.Found{Offset: t.value.Start()}, err
				},
				func(f partition.Found, code int16) {
					outs[i] = kmsg.DeleteRecordsResponseTopicPartition{Partition: in.Partition, ErrorCode: code,
						LowWatermark: f.Offset}
				}})
		}
	}
	c.query(all)
	return r
}
