package kafka

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/batch"
	"github.com/btrlog/btrlog/integrations/kafka/internal/partition"
	"github.com/btrlog/btrlog/internal/auth"
)

func noTransactions(code *kerr.Error) error {
	return fmt.Errorf("%w This gateway has no transactions; unset transactional.id", code)
}

// errNoTransactions has a code on which clients give up, instead of trying for ever.
var errNoTransactions = noTransactions(kerr.UnsupportedVersion)

// checkFor limits the work on a request, which could hold thousands of decompression bombs.
const checkFor = 5 * time.Second

// produced is one partition's part of a request.
type produced struct {
	target
	batch batch.Batch
	partition.Receipt
	stamped bool // with the time of its append
	out     *kmsg.ProduceResponseTopicPartition
}

func (c *call) checkBatches(ctx context.Context, req *kmsg.ProduceRequest, r *kmsg.ProduceResponse) (all []produced) {
	cost := auth.Rates{Bytes: c.size}
	admitted := c.afford(ctx, auth.Rates{Appends: 1, Bytes: 1}) && c.checks.Take(ctx, c.user, 1)
	if admitted {
		defer func() { c.checks.Return(c.user, 1); c.user.Charge(cost) }()
	}
	began := time.Now()
	for _, topic := range req.Topics {
		t, err := c.topic(topic.Topic, auth.Append)
		var limits batch.Limits
		switch {
		case !admitted:
			err = errQuota
		case req.Version < 3:
			err = kerr.UnsupportedVersion
		case req.TransactionID != nil:
			err = errNoTransactions
		case req.Acks < -1 || req.Acks > 1:
			err = kerr.InvalidRequiredAcks
		case err == nil && t.Name == offsetsTopic:
			err = kerr.InvalidTopicException
		case err == nil:
			limits = t.Settings.Limits(time.Now().UnixMilli())
		}
		outs := make([]kmsg.ProduceResponseTopicPartition, len(topic.Partitions))
		r.Topics = append(r.Topics, kmsg.ProduceResponseTopic{Topic: topic.Topic, Partitions: outs})
		for i, in := range topic.Partitions {
			p := produced{target: c.target(t, err, in.Partition, -1), batch: in.Records, out: &outs[i],
				stamped: limits.AppendTime != 0}
			p.out.Default()
			if p.out.Partition, p.out.BaseOffset = in.Partition, -1; p.err == nil {
				if p.err = kerr.RequestTimedOut; time.Since(began) < checkFor {
					p.err = p.batch.Check(limits)
				}
			}
			if p.err == nil {
				cost.Appends += p.batch.Offsets()
			}
			all = append(all, p)
		}
	}
	return all
}

// produce appends at once. Its result waits for the commits, whatever acks says.
func (c *call) produce() func() kmsg.Response {
	req, r := c.body.(*kmsg.ProduceRequest), kmsg.NewPtrProduceResponse()
	// Not the connection's context: a producer with acks=0 may hang up, and consumers must still be
	// woken.
	ctx, cancel := context.WithTimeout(c.gateway.ctx,
		min(max(time.Duration(req.TimeoutMillis)*time.Millisecond, time.Second), patience))
	all, began := c.checkBatches(ctx, req, r), time.Now()
	for i := range all {
		if p := &all[i]; p.ready(ctx) {
			p.Receipt, p.err = p.value.Append(ctx, p.batch)
		}
	}
	c.cleanUp() // the writers have copied the batches
	return func() kmsg.Response {
		defer cancel()
		for i := range all {
			c.settle(ctx, &all[i])
			c.hangUp = c.hangUp || req.Acks == 0 && all[i].err != nil // the only way to tell that producer
		}
		c.counters.produceTime.Observe(time.Since(began), 1)
		if req.Acks == 0 {
			return nil
		}
		return r
	}
}

func (c *call) settle(ctx context.Context, p *produced) {
	// Without a batch in flight, the failure is definite.
	otherwise := kerr.NotLeaderForPartition
	if p.err == nil {
		p.err, otherwise = p.value.Sync(ctx, p.LSN), kerr.RequestTimedOut
	} else if errors.Is(p.err, kerr.InvalidProducerEpoch) || errors.Is(p.err, kerr.OutOfOrderSequenceNumber) {
		c.vouch(&p.target) // the refusal comes from this gateway's memory of the producer
	}
	if p.out.ErrorCode, p.out.ErrorMessage = c.explain(p.err, otherwise); p.err == nil {
		p.out.BaseOffset, p.out.LogStartOffset = p.Base, p.value.Start()
		if p.stamped || p.Repeated {
			p.out.LogAppendTime = p.Time
		}
		c.counters.bytesIn.Add(int64(len(p.batch)))
	}
}

func (c *call) initProducerID(req *kmsg.InitProducerIDRequest) *kmsg.InitProducerIDResponse {
	r := &kmsg.InitProducerIDResponse{ProducerID: -1, ProducerEpoch: -1}
	switch {
	case req.TransactionalID != nil:
		r.ErrorCode, _ = c.explain(errNoTransactions, nil)
	case c.user != nil && !c.user.Has(auth.Append):
		r.ErrorCode = kerr.ClusterAuthorizationFailed.Code
	default:
		if r.ProducerID, r.ProducerEpoch = c.session.Load().ProducerID(), 0; r.ProducerID < 0 {
			r.ErrorCode = kerr.CoordinatorNotAvailable.Code
		}
	}
	return r
}
