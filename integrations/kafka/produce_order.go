package kafka

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/batch"
)

// A partition takes any sequence number from an idempotent producer that it does not know. If that
// producer's first batch was refused, say because the topic was too new, the second could overtake
// it. Both come on one connection, so that remembers the refusal.

const (
	// maxRefusals and maxTopicName bound the memory of a connection.
	maxRefusals  = 4096
	maxTopicName = 249
)

var errOvertakes = fmt.Errorf("%w An earlier batch must be sent again first", kerr.NotLeaderForPartition)

// stream is the batches of one producer for one partition.
type stream struct {
	topic     string
	partition int32
	producer  int64 // negative if it is not idempotent
	epoch     int16
}

// sequence is a batch's place in its stream.
type sequence struct {
	stream
	number int32
}

// sequenceOf reads a batch that has not been checked.
func sequenceOf(topic string, in kmsg.ProduceRequestTopicPartition) sequence {
	s := sequence{stream: stream{topic: topic, partition: in.Partition, producer: -1}}
	if b, _ := batch.Split(in.Records); b != nil {
		s.producer, s.epoch, s.number = b.Producer()
	}
	return s
}

// refusals has the last batch of each stream that was refused, and that its producer should repeat.
type refusals map[stream]int32

func (r *refusals) note(s sequence) {
	if s.producer < 0 || len(s.topic) > maxTopicName {
		return
	}
	if *r == nil || len(*r) >= maxRefusals {
		*r = refusals{}
	}
	(*r)[s.stream] = s.number
}

// overtakes reports whether a batch is later than the last refused one. It is then refused too. So
// a producer that has given up the first gets through with its next try.
func (r *refusals) overtakes(s sequence) bool {
	refused, noted := (*r)[s.stream]
	if !noted {
		return false
	}
	delete(*r, s.stream)
	return s.number > refused
}
