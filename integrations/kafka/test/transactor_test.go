package test

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// transactor is a producer with KIP-890, for a cluster of one gateway.
type transactor struct {
	*wire
	name      string
	id        int64
	epoch     int16
	sequences map[string]int32
}

func initRequest(name string) *kmsg.InitProducerIDRequest {
	return &kmsg.InitProducerIDRequest{Version: 5, TransactionalID: &name, TransactionTimeoutMillis: 900_000,
		ProducerID: -1, ProducerEpoch: -1}
}

func (w *wire) tryInit(name string) *kmsg.InitProducerIDResponse {
	return w.ask(initRequest(name)).(*kmsg.InitProducerIDResponse)
}

func (w *wire) transactor(name string) *transactor {
	w.t.Helper()
	x := &transactor{wire: w, name: name}
	awaitCode(w.t, "starting "+name, nil, func() int16 {
		r := w.tryInit(name)
		x.become(r.ProducerID, r.ProducerEpoch)
		return r.ErrorCode
	})
	return x
}

func (x *transactor) become(id int64, epoch int16) {
	x.id = id
	x.epoch = epoch
	x.sequences = map[string]int32{}
}

func (x *transactor) writeRequest(topic string, records ...string) *kmsg.ProduceRequest {
	b := from(x.id, x.sequences[topic], records...)
	b.ProducerEpoch = x.epoch
	b.Attributes = 0x10
	req := produce(topic, b)
	req.Version = 12
	req.TransactionID = &x.name
	return req
}

func (x *transactor) tryWrite(topic string, records ...string) int16 {
	_, failure := x.produced(x.ask(x.writeRequest(topic, records...)))
	if failure == 0 {
		x.sequences[topic] += int32(len(records))
	}
	return failure
}

func (x *transactor) write(topic string, records ...string) {
	x.t.Helper()
	awaitCode(x.t, "writing to "+topic, nil, func() int16 { return x.tryWrite(topic, records...) })
}

func (x *transactor) offsetRequest(group, topic string, offset int64) *kmsg.TxnOffsetCommitRequest {
	return &kmsg.TxnOffsetCommitRequest{Version: 5, TransactionalID: x.name, ProducerID: x.id, ProducerEpoch: x.epoch,
		Group: group, Generation: -1, Topics: []kmsg.TxnOffsetCommitRequestTopic{{Topic: topic,
			Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: offset, Metadata: new("")}}}}}
}

func (w *wire) commitPending(req *kmsg.TxnOffsetCommitRequest) int16 {
	return w.ask(req).(*kmsg.TxnOffsetCommitResponse).Topics[0].Partitions[0].ErrorCode
}

func (x *transactor) consumed(group, topic string, offset int64) {
	x.t.Helper()
	awaitCode(x.t, "an offset", nil, func() int16 { return x.commitPending(x.offsetRequest(group, topic, offset)) })
}

func (x *transactor) endRequest(commits bool) *kmsg.EndTxnRequest {
	return &kmsg.EndTxnRequest{Version: 5, TransactionalID: x.name, ProducerID: x.id, ProducerEpoch: x.epoch,
		Commit: commits}
}

func (x *transactor) tryEnd(commits bool) int16 {
	r := x.ask(x.endRequest(commits)).(*kmsg.EndTxnResponse)
	if r.ErrorCode == 0 {
		x.become(r.ProducerID, r.ProducerEpoch)
	}
	return r.ErrorCode
}

// end returns when the markers are written.
func (x *transactor) end(commits bool) {
	x.t.Helper()
	awaitCode(x.t, "ending a transaction", nil, func() int16 { return x.tryEnd(commits) })
	x.awaitMarkers(x.name)
}

func (w *wire) awaitMarkers(name string) {
	wait.For(w.t, "the markers", func() bool {
		r := w.ask(&kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{name}})
		return !strings.HasPrefix(r.(*kmsg.DescribeTransactionsResponse).TransactionStates[0].State, "Prepare")
	})
}

// fetchCommitted returns the first words of the values of one reply.
func (w *wire) fetchCommitted(topic string, offset int64, bytes int32) (values []string, next int64) {
	w.t.Helper()
	req := fetch(topic, offset, bytes)
	req.IsolationLevel = 1
	var p *kmsg.FetchResponseTopicPartition
	awaitCode(w.t, "fetching "+topic, nil, func() int16 {
		p = &w.ask(req).(*kmsg.FetchResponse).Topics[0].Partitions[0]
		return p.ErrorCode
	})
	options := kgo.ProcessFetchPartitionOpts{Offset: offset, IsolationLevel: kgo.ReadCommitted()}
	decoded, next := kgo.ProcessFetchPartition(options, p, kgo.DefaultDecompressor(), nil)
	for _, r := range must(decoded, decoded.Err).Records {
		word, _, _ := strings.Cut(string(r.Value), " ")
		values = append(values, word)
	}
	return values, next
}

// readCommitted is like fetchCommitted, from an offset up to the last stable one.
func (w *wire) readCommitted(topic string, offset int64) string {
	w.t.Helper()
	var all []string
	for {
		values, next := w.fetchCommitted(topic, offset, 300<<10)
		if next <= offset {
			return strings.Join(all, " ")
		}
		all = append(all, values...)
		offset = next
	}
}

func stable(req *kmsg.OffsetFetchRequest) *kmsg.OffsetFetchRequest {
	req.RequireStable = true
	return req
}

func (w *wire) awaitStableOffset(group, topic string) (offset int64) {
	awaitCode(w.t, "a stable offset", nil, func() int16 {
		p := w.ask(stable(committed(group, topic))).(*kmsg.OffsetFetchResponse).Topics[0].Partitions[0]
		offset = p.Offset
		return p.ErrorCode
	})
	return offset
}
