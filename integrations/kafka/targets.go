package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/partition"
	"github.com/btrlog/btrlog/internal/auth"
)

// mayDescribe is enough to see a topic's metadata and settings.
const mayDescribe = auth.AnyOnLog | auth.Monitor

// topic checks the user's right first, so that a stranger cannot tell which topics exist.
func (c *call) topic(name string, ops auth.Ops) (*catalog.Topic, error) {
	if !c.user.May(ops, name) {
		return nil, kerr.TopicAuthorizationFailed
	}
	if t := c.catalog.View().Topics[name]; t != nil {
		return t, nil
	}
	return nil, kerr.UnknownTopicOrPartition
}

func (c *call) topicByID(id [16]byte, ops auth.Ops) (*catalog.Topic, error) {
	switch t := c.catalog.View().ByID[id]; {
	case t == nil:
		return nil, kerr.UnknownTopicID
	case !c.user.May(ops, t.Name):
		return nil, kerr.TopicAuthorizationFailed
	default:
		return t, nil
	}
}

// target is a partition that a request names. The first error sticks.
type target struct {
	*leader[*partition.Partition]
	err error
}

// target begins to open a partition. A request makes all its targets first, so that they open at
// once. It passes on the error of finding the topic, and the leader epoch that the client knows, or
// −1.
func (c *call) target(t *catalog.Topic, err error, index, epoch int32) target {
	if err != nil {
		return target{err: err}
	}
	if index < 0 || index >= t.Partitions {
		return target{err: kerr.UnknownTopicOrPartition}
	}
	switch l := c.partition(t, index); {
	case l == nil:
		return target{err: kerr.NotLeaderForPartition}
	case epoch >= 0 && epoch < l.term:
		return target{err: kerr.FencedLeaderEpoch}
	case epoch > l.term:
		return target{err: kerr.UnknownLeaderEpoch}
	default:
		return target{leader: l}
	}
}

// ready waits for the open.
func (t *target) ready(ctx context.Context) bool {
	if t.err == nil && !t.isOpened() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, t.waitUntil)
		defer cancel()
	}
	if t.err == nil {
		t.err = t.await(ctx)
	}
	return t.err == nil
}

// vouch refuses what was read from a partition, unless this gateway has led it since the request
// came.
func (c *call) vouch(t *target) {
	if t.leader != nil && (!c.confirm(t.session) || t.ended()) {
		t.err = kerr.NotLeaderForPartition
	}
}

// code never lets an outage or a loss look like anything that a client would skip.
func (c *call) code(t *target) int16 {
	code, _ := c.explain(t.err, kerr.KafkaStorageError)
	return code
}
