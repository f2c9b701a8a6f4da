package test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestAProducerOutlivesItsTopic(t *testing.T) {
	l := startLocal(t)
	l.create("t", 1)
	id := l.newProducer()
	l.produce("t", from(id, 0, "old"))
	l.ask(deleteTopic("t"))
	code(t, "a batch while there is no topic", l.tryProduce("t", from(id, 1, "a")), kerr.UnknownTopicOrPartition)
	l.create("t", 1)
	for range 2 {
		equal(t, "the offset of that batch in the new topic", l.produce("t", from(id, 1, "a")), 0)
	}
	code(t, "a batch behind a gap", l.tryProduce("t", from(id, 3, "c")), kerr.OutOfOrderSequenceNumber)
}

func TestABatchDoesNotOvertakeOneThatWasRefused(t *testing.T) {
	l := startLocal(t)
	repeating := l.newProducer()
	resigning := l.newProducer()
	for _, id := range []int64{repeating, resigning} {
		code(t, "a batch before the topic exists", l.tryProduce("t", from(id, 0, "a")), kerr.UnknownTopicOrPartition)
	}
	l.create("t", 1)
	for _, id := range []int64{repeating, resigning} {
		code(t, "the batch behind it", l.tryProduce("t", from(id, 1, "b")), kerr.NotLeaderForPartition)
	}
	equal(t, "the offset of the first batch", l.produce("t", from(repeating, 0, "a")), 0)
	equal(t, "the offset of the second", l.produce("t", from(repeating, 1, "b")), 1)
	equal(t, "the offset for a producer that has given up its first", l.produce("t", from(resigning, 1, "b")), 2)
}

// Kafka's Java client ends if it gets a reply in the place of another.
func TestNoReplyFollowsAHangUp(t *testing.T) {
	l := startLocal(t)
	refused := produce("missing", batchOf("k=v"))
	refused.Acks = 0
	next := &kmsg.ApiVersionsRequest{}
	for range 200 {
		w := dial(t, l.cfg.Listen)
		must(w.Write(append(frame(refused), frame(next)...)))
		if _, err := w.receive(next); err == nil {
			t.Fatal("a request was answered behind one that has ended the connection")
		}
	}
}
