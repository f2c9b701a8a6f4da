package kafka

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/batch"
	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/partition"
	"github.com/btrlog/btrlog/integrations/kafka/internal/txn"
	"github.com/btrlog/btrlog/internal/tenancy"
)

// produce answers Produce, versions 3 to 12. It appends one batch to each partition that the
// request names, and returns the function that waits for the commits and makes the reply.
//
//   - Each partition succeeds or fails alone.
//   - A quorum has a batch before it is acknowledged, also with acks=1. With acks=0 there is no
//     reply, and a failure ends the connection.
//   - A batch that an idempotent producer repeats gets the offset of its first copy.
//   - A transaction's first batch for a partition waits for the coordinator's consent.
//   - Versions 0 to 2 are refused, because they have an older format of batches.
func (c *call) produce(req *kmsg.ProduceRequest) (finish func() kmsg.Response) {
	// The context is not the connection's: a producer with acks=0 may hang up, and consumers must
	// still be woken.
	timeout := time.Duration(req.TimeoutMillis) * time.Millisecond
	ctx, cancel := context.WithTimeout(c.gateway.ctx, min(max(timeout, time.Second), patience))

	p := &production{call: c, req: req, reply: kmsg.NewPtrProduceResponse()}
	checked := p.checkAll(ctx)
	began := time.Now()
	p.appendAll(ctx, p.enlistAll(ctx, checked))
	c.cleanUp() // the writers have copied the batches

	return func() kmsg.Response {
		defer cancel()
		p.finish(ctx)
		c.gateway.counters.produceTime.Observe(time.Since(began), 1)
		if req.Acks == 0 {
			return nil
		}
		return p.reply
	}
}

// production is a produce in progress. Its parts go through checkAll, appendAll and finish. A step
// that fails for a part writes the error to the reply, and does not pass that part on.
type production struct {
	call  *call
	req   *kmsg.ProduceRequest
	reply *kmsg.ProduceResponse

	// appendAll leaves these for finish.
	inFlight []producePart // appended, but perhaps not committed
	doubted  []producePart // refused by what this gateway remembers of their producer
}

// producePart is the batch for one partition.
type producePart struct {
	leader   *partitionLeader
	batch    batch.Batch // its bytes are valid only until the append
	place    txn.Place
	sequence sequence
	ticket   partition.Ticket
	stamped  bool                                // the topic replaces the producer's timestamps
	out      *kmsg.ProduceResponseTopicPartition // its place in the reply

	// The append sets these.
	partition *partition.Partition
	receipt   partition.Receipt
}

// checkFor limits the work on a request, which could hold thousands of decompression bombs.
const checkFor = 5 * time.Second

// checkAll gives each partition its place in the reply, and returns the parts that may be appended.
// It charges the tenant for all bytes of the request, and for the records of those parts.
func (p *production) checkAll(ctx context.Context) (checked []producePart) {
	c := p.call
	cost := tenancy.Rates{Bytes: c.size}
	// Checks decompress, so a tenant may run only a few at once.
	admitted := c.awaitQuota(ctx, tenancy.Rates{Appends: 1, Bytes: 1}) == nil && c.gateway.checks.Take(ctx, c.user, 1)
	deadline := time.Now().Add(checkFor)

	for _, in := range p.req.Topics {
		outs := p.addTopic(in)
		topic, err := p.findTopic(in.Topic)
		if !admitted {
			err = errQuota
		}
		if err != nil {
			for i := range outs {
				p.refuse(&outs[i], sequenceOf(in.Topic, in.Partitions[i]), err)
			}
			continue
		}
		limits := topic.Settings.Limits(time.Now().UnixMilli())
		for i := range outs {
			sequence := sequenceOf(in.Topic, in.Partitions[i])
			part, err := p.check(topic, in.Partitions[i], limits, deadline)
			if err == nil && c.conn.refusals.overtakes(sequence) {
				err = errOvertakes
			}
			if err != nil {
				p.refuse(&outs[i], sequence, err)
				continue
			}
			part.sequence = sequence
			part.out = &outs[i]
			checked = append(checked, part)
			cost.Appends += part.batch.Offsets()
		}
	}

	if admitted {
		c.gateway.checks.Return(c.user, 1)
		c.user.Charge(cost)
	}
	return checked
}

// addTopic adds a topic to the reply, and returns the places of its partitions there.
func (p *production) addTopic(in kmsg.ProduceRequestTopic) []kmsg.ProduceResponseTopicPartition {
	outs := make([]kmsg.ProduceResponseTopicPartition, len(in.Partitions))
	for i := range outs {
		outs[i].Default()
		outs[i].Partition = in.Partitions[i].Partition
		outs[i].BaseOffset = -1 // 0 would be a real offset
	}
	p.reply.Topics = append(p.reply.Topics, kmsg.ProduceResponseTopic{Topic: in.Topic, Partitions: outs})
	return outs
}

// findTopic returns a topic that this request may append to. It also reports the faults of the
// request as a whole, because the reply has error codes only for partitions.
func (p *production) findTopic(name string) (*catalog.Topic, error) {
	switch {
	case p.req.Version < 3:
		return nil, kerr.UnsupportedVersion
	case p.req.Acks < -1 || p.req.Acks > 1:
		return nil, kerr.InvalidRequiredAcks
	}
	topic, err := p.call.topic(name, toWrite)
	if err != nil {
		return nil, err
	}
	if topic.Name == offsetsTopic {
		return nil, kerr.InvalidTopicException
	}
	return topic, nil
}

// check finds a partition's leader, and validates its batch. If the log is not open yet, it opens
// meanwhile.
func (p *production) check(
	topic *catalog.Topic, in kmsg.ProduceRequestTopicPartition, limits batch.Limits, deadline time.Time,
) (producePart, error) {
	leader, err := p.call.leaderOf(topic, in.Partition, anyEpoch)
	if err != nil {
		return producePart{}, err
	}
	if !time.Now().Before(deadline) {
		return producePart{}, kerr.RequestTimedOut
	}
	b := batch.Batch(in.Records)
	if err := b.Check(limits); err != nil {
		return producePart{}, err
	}
	place := keyOf(topic, in.Partition)
	return producePart{leader: leader, batch: b, place: place, stamped: limits.AppendTime != 0}, nil
}

// appendAll passes the batches to their logs. It runs in the reading goroutine, so a connection's
// batches get their offsets in the order in which they were sent.
func (p *production) appendAll(ctx context.Context, checked []producePart) {
	p.inFlight = checked[:0] // filters in place
	for _, part := range checked {
		err := part.appendToLog(ctx)
		if err == nil {
			p.inFlight = append(p.inFlight, part)
			continue
		}
		p.refuse(part.out, part.sequence, err)
		if errors.Is(err, kerr.InvalidProducerEpoch) || errors.Is(err, kerr.OutOfOrderSequenceNumber) ||
			errors.Is(err, kerr.InvalidTxnState) {
			p.doubted = append(p.doubted, part)
		}
	}
}

// appendToLog waits until the partition's log is open, but not for the commit.
func (part *producePart) appendToLog(ctx context.Context) (err error) {
	part.partition, err = part.leader.awaitBriefly(ctx)
	if err != nil {
		return err
	}
	part.receipt, err = part.partition.Append(ctx, part.batch, part.ticket)
	return err
}

// finish waits for the commits, and completes the reply. It runs in the replying goroutine.
func (p *production) finish(ctx context.Context) {
	for _, part := range p.inFlight {
		if err := part.partition.Sync(ctx, part.receipt.LSN); err != nil {
			p.fail(part.out, err, kerr.RequestTimedOut) // the batch may still be committed
			continue
		}
		part.out.BaseOffset = part.receipt.Base
		part.out.LogStartOffset = part.partition.Start()
		if part.stamped || part.receipt.Repeated {
			part.out.LogAppendTime = part.receipt.Time
		}
		p.call.gateway.counters.bytesIn.Add(int64(len(part.batch)))
	}

	// A gateway that was replaced does not know the producer's latest batches. Its refusal may be
	// wrong, so it sends the producer to the new leader instead.
	for _, part := range p.doubted {
		if err := p.call.vouch(part.leader); err != nil {
			p.fail(part.out, err, kerr.NotLeaderForPartition)
		}
	}
}

// refuse is like fail, for a batch that was not appended. It runs in the reading goroutine.
func (p *production) refuse(out *kmsg.ProduceResponseTopicPartition, s sequence, err error) {
	p.fail(out, err, kerr.NotLeaderForPartition) // the producer then looks for the leader, and tries again
	if kerr.IsRetriable(kerr.ErrorForCode(out.ErrorCode)) {
		p.call.conn.refusals.note(s)
	}
	if records, named := errors.AsType[*batch.RecordsError](err); named {
		out.ErrorRecords = records.Culprits
	}
}

// fail writes one partition's error to the reply. An error from BtrLog gets the code of otherwise.
func (p *production) fail(out *kmsg.ProduceResponseTopicPartition, err error, otherwise *kerr.Error) {
	out.ErrorCode, out.ErrorMessage = p.call.gateway.explain(err, otherwise)
	if p.req.Acks == 0 {
		p.call.hangUp = true // the only way to tell that producer
	}
}
