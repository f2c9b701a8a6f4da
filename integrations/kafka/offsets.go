package kafka

import (
	"cmp"
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/partition"
	"github.com/btrlog/btrlog/internal/tenancy"
)

// query is a question about one partition, whose answer must not be stale.
type query struct {
	topic *catalog.Topic
	index int32
	epoch int32 // the leader epoch that the client knows, or anyEpoch
	// ask finds the answer. It runs beside the other queries of its request.
	ask func(ctx context.Context, p *partition.Partition, term int32) (partition.Found, error)
	// answer writes it to the reply.
	answer func(found partition.Found, code int16)

	leader *partitionLeader // set by runQueries
}

// runQueries answers all queries of a request.
func (c *call) runQueries(all []query) {
	var led []query
	for _, q := range all {
		leader, err := c.leaderOf(q.topic, q.index, q.epoch)
		if err != nil {
			c.failQuery(q, err)
			continue
		}
		q.leader = leader
		led = append(led, q)
	}

	ctx := c.limited(c.ctx, patience)
	found := make([]partition.Found, len(led))
	errs := make([]error, len(led))
	inParallel(len(led), func(i int) { found[i], errs[i] = led[i].run(ctx) })

	for i, q := range led {
		// The proof comes after the reading, and overrules any error of it.
		if err := cmp.Or(c.vouch(q.leader), errs[i]); err != nil {
			c.failQuery(q, err)
		} else {
			q.answer(found[i], 0)
		}
	}
}

func (q *query) run(ctx context.Context) (partition.Found, error) {
	p, err := q.leader.awaitBriefly(ctx)
	if err != nil {
		return partition.Found{}, err
	}
	return q.ask(ctx, p, q.leader.term)
}

// failQuery answers with an error, and with −1 for all values, because 0 would be a real offset.
func (c *call) failQuery(q query, err error) {
	q.answer(partition.Found{Offset: -1, Time: -1, Epoch: -1}, c.readCode(err))
}

// In ListOffsets, these stand in the place of a timestamp. Lower values are not supported.
const (
	askEnd         = -1
	askStart       = -2
	askHighestTime = -3
)

// searchBytes is about what a search by time reads.
const searchBytes = 256 << 10

// listOffsets answers ListOffsets, versions 1 to 7. For each partition, it returns the high
// watermark, the first offset, the first record at or after a time, or the record with the highest
// timestamp. The last two read batches, and so count against the tenant's quota.
func (c *call) listOffsets(req *kmsg.ListOffsetsRequest) *kmsg.ListOffsetsResponse {
	r := kmsg.NewPtrListOffsetsResponse()
	var all []query
	for _, topic := range req.Topics {
		t, err := c.topic(topic.Topic, toListOffsets)
		outs := make([]kmsg.ListOffsetsResponseTopicPartition, len(topic.Partitions))
		r.Topics = append(r.Topics, kmsg.ListOffsetsResponseTopic{Topic: topic.Topic, Partitions: outs})
		for i, in := range topic.Partitions {
			q := query{topic: t, index: in.Partition, epoch: in.CurrentLeaderEpoch}
			q.ask = func(ctx context.Context, p *partition.Partition, term int32) (partition.Found, error) {
				if req.IsolationLevel == readCommitted {
					return c.stableOffsetAt(ctx, p, term, in.Timestamp)
				}
				return c.offsetAt(ctx, p, term, in.Timestamp)
			}
			q.answer = func(f partition.Found, code int16) {
				outs[i] = kmsg.ListOffsetsResponseTopicPartition{Partition: in.Partition, ErrorCode: code,
					Offset: f.Offset, Timestamp: f.Time, LeaderEpoch: f.Epoch}
			}
			if err != nil {
				c.failQuery(q, err)
				continue
			}
			all = append(all, q)
		}
	}
	c.runQueries(all)
	return r
}

// stableOffsetAt is like offsetAt, but the partition ends at its last stable offset.
func (c *call) stableOffsetAt(
	ctx context.Context, p *partition.Partition, term int32, time int64,
) (partition.Found, error) {
	found, err := c.offsetAt(ctx, p, term, time)
	switch stable := p.Stable(); {
	case time == askEnd:
		found.Offset = stable
	case time != askStart && found.Offset >= stable:
		found = partition.Found{Offset: -1, Time: -1, Epoch: -1}
	}
	return found, err
}

func (c *call) offsetAt(ctx context.Context, p *partition.Partition, term int32, time int64) (partition.Found, error) {
	switch {
	case time == askEnd:
		return partition.Found{Offset: p.End(), Time: -1, Epoch: term}, nil
	case time == askStart:
		return partition.Found{Offset: p.Start(), Time: -1}, nil
	case time < askHighestTime:
		return partition.Found{}, kerr.UnsupportedVersion
	}
	if c.awaitQuota(ctx, tenancy.Rates{ReadBytes: 1}) != nil || !c.gateway.searches.Take(ctx, c.user, 1) {
		return partition.Found{}, kerr.RequestTimedOut
	}
	defer c.gateway.searches.Return(c.user, 1)
	c.user.Charge(tenancy.Rates{ReadBytes: searchBytes})
	if time == askHighestTime {
		return p.Latest(ctx)
	}
	return p.AtTime(ctx, time)
}

// offsetForLeaderEpoch answers OffsetForLeaderEpoch, versions 2 to 4. With it, a consumer asks
// whether what it has read was truncated. That never happens, so every epoch up to the present one
// is said to reach the high watermark.
func (c *call) offsetForLeaderEpoch(req *kmsg.OffsetForLeaderEpochRequest) *kmsg.OffsetForLeaderEpochResponse {
	r := kmsg.NewPtrOffsetForLeaderEpochResponse()
	var all []query
	for _, topic := range req.Topics {
		t, err := c.topic(topic.Topic, toCheckEpochs)
		outs := make([]kmsg.OffsetForLeaderEpochResponseTopicPartition, len(topic.Partitions))
		r.Topics = append(r.Topics, kmsg.OffsetForLeaderEpochResponseTopic{Topic: topic.Topic, Partitions: outs})
		for i, in := range topic.Partitions {
			q := query{topic: t, index: in.Partition, epoch: in.CurrentLeaderEpoch}
			q.ask = func(_ context.Context, p *partition.Partition, term int32) (partition.Found, error) {
				if in.LeaderEpoch < 0 || in.LeaderEpoch > term {
					return partition.Found{Offset: -1, Epoch: -1}, nil
				}
				return partition.Found{Offset: p.End(), Epoch: in.LeaderEpoch}, nil
			}
			q.answer = func(f partition.Found, code int16) {
				outs[i] = kmsg.OffsetForLeaderEpochResponseTopicPartition{Partition: in.Partition, ErrorCode: code,
					EndOffset: f.Offset, LeaderEpoch: f.Epoch}
			}
			if err != nil {
				c.failQuery(q, err)
				continue
			}
			all = append(all, q)
		}
	}
	c.runQueries(all)
	return r
}

// deleteRecords answers DeleteRecords, versions 0 to 2. It moves each partition's first offset up
// to the given one, where −1 means the high watermark. The reply waits for the commit of that
// change. Maintenance frees the space later.
func (c *call) deleteRecords(req *kmsg.DeleteRecordsRequest) *kmsg.DeleteRecordsResponse {
	r := kmsg.NewPtrDeleteRecordsResponse()
	var all []query
	for _, topic := range req.Topics {
		t, err := c.topicToTrim(topic.Topic)
		outs := make([]kmsg.DeleteRecordsResponseTopicPartition, len(topic.Partitions))
		r.Topics = append(r.Topics, kmsg.DeleteRecordsResponseTopic{Topic: topic.Topic, Partitions: outs})
		for i, in := range topic.Partitions {
			q := query{topic: t, index: in.Partition, epoch: anyEpoch}
			q.ask = func(_ context.Context, p *partition.Partition, _ int32) (partition.Found, error) {
				before := in.Offset
				if before == askEnd {
					before = p.End()
				}
				detail := fmt.Sprintf("partition %d, before offset %d", in.Partition, before)
				end := c.announceTopic(actionDeleteRecords, t, detail)
				// A change that is cut short ends the writer. A client that hangs up must not do
				// that, so the context is the gateway's.
				err := end(p.DeleteBefore(c.gateway.ctx, before))
				return partition.Found{Offset: p.Start()}, err
			}
			q.answer = func(f partition.Found, code int16) {
				outs[i] = kmsg.DeleteRecordsResponseTopicPartition{Partition: in.Partition, ErrorCode: code,
					LowWatermark: f.Offset}
			}
			if err != nil {
				c.failQuery(q, err)
				continue
			}
			all = append(all, q)
		}
	}
	c.runQueries(all)
	return r
}

// topicToTrim returns a topic whose records may be deleted. A refusal costs the tenant as much.
func (c *call) topicToTrim(name string) (*catalog.Topic, error) {
	t, topicErr := c.topic(name, toDeleteRecords)
	quotaErr := c.pay(tenancy.Rates{Opens: 1})
	if err := cmp.Or(topicErr, quotaErr); err != nil {
		return nil, err
	}
	if policy := t.Settings.Policy(); policy.Compact && !policy.Delete {
		return nil, fmt.Errorf("%w The topic is only compacted", kerr.PolicyViolation)
	}
	return t, nil
}
