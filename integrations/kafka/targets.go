package kafka

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
)

// topic returns a topic on which the user has a right. It checks that first, so
// that a stranger cannot tell which topics exist.
func (c *call) topic(name string, r right) (*catalog.Topic, error) {
	if !c.mayOnTopic(r, name) {
		return nil, kerr.TopicAuthorizationFailed
	}
	t := c.gateway.catalog.View().Topics[name]
	if t == nil {
		return nil, kerr.UnknownTopicOrPartition
	}
	return t, nil
}

// topicByID is like topic. It must look first, because rights go by name; but an id is random, and
// cannot be guessed.
func (c *call) topicByID(id [16]byte, r right) (*catalog.Topic, error) {
	t := c.gateway.catalog.View().ByID[id]
	if t == nil {
		return nil, kerr.UnknownTopicID
	}
	if !c.mayOnTopic(r, t.Name) {
		return nil, kerr.TopicAuthorizationFailed
	}
	return t, nil
}

// anyEpoch stands for the leader epoch in a request that has none.
const anyEpoch = -1

// leaderOf returns a partition's leader, if that is this gateway, in the term that the client knows
// as its leader epoch.
//
// It does not wait until the log is open. A request finds all its leaders before it waits for one,
// so that their logs open at the same time.
func (c *call) leaderOf(t *catalog.Topic, index, epoch int32) (*partitionLeader, error) {
	if index < 0 || index >= t.Partitions {
		return nil, kerr.UnknownTopicOrPartition
	}
	l := c.gateway.leadPartition(t, index)
	if l != nil && !l.isOpened() && c.wanted != t {
		c.wanted = t
		c.gateway.ahead.noteWanted(t)
	}
	switch {
	case l == nil:
		return nil, kerr.NotLeaderForPartition
	case epoch >= 0 && epoch < l.term:
		return nil, kerr.FencedLeaderEpoch
	case epoch > l.term:
		return nil, kerr.UnknownLeaderEpoch
	}
	return l, nil
}

// vouch returns an error unless this gateway has led a partition since the request came. What was
// read from the partition must not be sent then, because a successor may be further on.
func (c *call) vouch(l *partitionLeader) error {
	if !c.confirm(l.session) || l.ended() {
		return kerr.NotLeaderForPartition
	}
	return nil
}

// readCode returns the code for an error in reading a partition. It never lets an outage or a loss
// look like anything that a client would skip.
func (c *call) readCode(err error) int16 {
	code, _ := c.gateway.explain(err, kerr.KafkaStorageError)
	req := c.request.body
	if code == kerr.KafkaStorageError.Code && req.Key() == kmsg.Fetch.Int16() && req.GetVersion() < 6 {
		return kerr.NotLeaderForPartition.Code // that client may not know the other code, and give up
	}
	return code
}
