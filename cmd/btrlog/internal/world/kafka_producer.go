package world

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// producer is a transactional one. If its name has "old", it lacks KIP-890. If its name has
// "hasty", its transactions may take only a second.
type producer struct {
	checker *checker
	name    string
	wire    *wire

	id        int64 // negative until it has started
	epoch     int16
	sequences map[route]int32
	current   *transaction
	// isDoomed means that a write of the current transaction has had no acknowledgement.
	isDoomed bool
	// past has the last requests, also those of earlier instances and those that were held back.
	past []sent
}

type sent struct {
	to      route
	request kmsg.Request
}

func (p *producer) isOld() bool { return strings.Contains(p.name, "old") }

func (p *producer) isHasty() bool { return strings.Contains(p.name, "hasty") }

// version returns the first of a request that has KIP-890, or for an old producer the one before.
func (p *producer) version(first int16) int16 {
	if p.isOld() {
		return first - 1
	}
	return first
}

func (p *producer) remember(to route, req kmsg.Request) {
	const most = 12
	p.past = append(p.past[max(0, len(p.past)+1-most):], sent{to: to, request: req})
}

// start begins a new instance, which leaves the open transaction to the gateways.
func (p *producer) start() error {
	p.current = nil
	p.id = -1
	timeout := 20 * time.Second
	if p.isHasty() {
		timeout = time.Second
	}
	req := &kmsg.InitProducerIDRequest{TransactionalID: &p.name,
		TransactionTimeoutMillis: int32(timeout.Milliseconds())}
	r, err := ask[*kmsg.InitProducerIDResponse](p.wire, routeOfTransactions(p.name), req)
	if err == nil {
		p.become(r.ProducerID, r.ProducerEpoch)
	}
	return err
}

func (p *producer) become(id int64, epoch int16) {
	if id != p.id || epoch != p.epoch {
		p.sequences = map[route]int32{}
	}
	p.id = id
	p.epoch = epoch
	p.wire.isShaken = false
}

// age uses up the producer's epochs, so that the end of its next transaction gives it a new id.
func (p *producer) age() (err error) {
	for err == nil && p.epoch < math.MaxInt16-1 {
		err = p.start()
	}
	return err
}

// begin does nothing within a transaction.
func (p *producer) begin() error {
	if p.current != nil {
		return nil
	}
	// In one epoch, Kafka too would take an old client's late request for one of this transaction.
	if p.id < 0 || p.isOld() && p.wire.isShaken {
		if err := p.start(); err != nil {
			return err
		}
	}
	p.current = p.checker.newTransaction(p.name, p.id)
	p.isDoomed = false
	return nil
}

// write adds a record to the transaction. With holdBack, only repeat sends it.
func (p *producer) write(to route, text string, holdBack bool) error {
	if err := p.begin(); err != nil || p.isDoomed {
		return err
	}
	p.isDoomed = true
	if p.isOld() {
		req := &kmsg.AddPartitionsToTxnRequest{Version: 3, TransactionalID: p.name, ProducerID: p.id,
			ProducerEpoch: p.epoch}
		req.Topics = []kmsg.AddPartitionsToTxnRequestTopic{{Topic: to.topic, Partitions: []int32{to.partition}}}
		if _, err := ask[kmsg.Response](p.wire, routeOfTransactions(p.name), req); err != nil {
			return err
		}
	}

	value := p.checker.newValue(p.current, to) + " " + text
	part := kmsg.ProduceRequestTopicPartition{
		Partition: to.partition,
		Records:   transactionalBatch(p.id, p.epoch, p.sequences[to], p.name, value),
	}
	req := &kmsg.ProduceRequest{Version: p.version(12), TransactionID: &p.name, Acks: -1, TimeoutMillis: 5000}
	req.Topics = []kmsg.ProduceRequestTopic{{Topic: to.topic, Partitions: []kmsg.ProduceRequestTopicPartition{part}}}
	p.remember(to, req)
	if holdBack {
		return nil
	}
	if _, err := ask[kmsg.Response](p.wire, to, req); err != nil {
		p.wire.isShaken = true
		return err
	}
	p.sequences[to]++
	p.isDoomed = false
	return nil
}

// consumed adds a group's offset to the open transaction.
func (p *producer) consumed(group string, in route, offset int64) (err error) {
	if p.isOld() {
		req := &kmsg.AddOffsetsToTxnRequest{TransactionalID: p.name, ProducerID: p.id, ProducerEpoch: p.epoch,
			Group: group}
		_, err = ask[kmsg.Response](p.wire, routeOfTransactions(p.name), req)
	}
	if err == nil {
		part := []kmsg.TxnOffsetCommitRequestTopicPartition{{Partition: in.partition, Offset: offset}}
		req := &kmsg.TxnOffsetCommitRequest{
			Version:         p.version(5),
			TransactionalID: p.name,
			ProducerID:      p.id,
			ProducerEpoch:   p.epoch,
			Group:           group,
			Generation:      -1,
			Topics:          []kmsg.TxnOffsetCommitRequestTopic{{Topic: in.topic, Partitions: part}},
		}
		p.remember(routeOfGroup(group), req)
		_, err = ask[kmsg.Response](p.wire, routeOfGroup(group), req)
	}
	p.isDoomed = p.isDoomed || err != nil
	return err
}

// end commits or aborts the open transaction, if there is one.
func (p *producer) end(commits bool) error {
	t := p.current
	if t == nil {
		return nil
	}
	p.current = nil
	req := &kmsg.EndTxnRequest{Version: p.version(5), TransactionalID: p.name, ProducerID: p.id, ProducerEpoch: p.epoch}
	req.Commit = commits && !p.isDoomed
	if req.Commit {
		p.checker.note(t, inDoubt)
	}
	p.remember(routeOfTransactions(p.name), req)

	r, err := ask[*kmsg.EndTxnResponse](p.wire, routeOfTransactions(p.name), req)
	switch {
	case errors.Is(err, kerr.InvalidTxnState) && req.Commit && p.isHasty():
		p.checker.world.fail(Recovery, "%s ends, as Kafka Streams does if a commit gets %v", p.name, err)
	case errors.Is(err, kerr.InvalidTxnState):
		p.checker.note(t, uncommitted)
	case err == nil && req.Commit:
		p.checker.note(t, committed)
	}
	switch {
	case err != nil:
		p.id = -1
	case !p.isOld():
		p.become(r.ProducerID, r.ProducerEpoch)
	}
	return err
}

// endAgain repeats a commit that has just succeeded, as Flink does from a checkpoint.
func (p *producer) endAgain() error {
	last := p.past[len(p.past)-1]
	_, err := ask[kmsg.Response](p.wire, last.to, last.request)
	return err
}

// repeat delivers the earlier requests again, the newest first. Nobody waits for their replies.
func (p *producer) repeat() {
	if p.isOld() && (p.current != nil || p.id < 0) { // see begin
		return
	}
	for _, s := range slices.Backward(p.past) {
		if _, err := p.wire.once(s.to, s.request); err != nil && !errors.As(err, new(*kerr.Error)) {
			return
		}
	}
}

// copyPayments is one round of a program that consumes, transforms and produces. It writes a
// receipt for each new payment, in one transaction for each partition.
func (p *producer) copyPayments(end func() error) error {
	const group = "cashier"
	if err := p.start(); err != nil {
		return err
	}
	for _, in := range routesOf(payments) {
		req := &kmsg.OffsetFetchRequest{Version: 7, Group: group, RequireStable: true}
		req.Topics = []kmsg.OffsetFetchRequestTopic{{Topic: in.topic, Partitions: []int32{in.partition}}}
		r, err := ask[*kmsg.OffsetFetchResponse](p.wire, routeOfGroup(group), req)
		if err != nil {
			return fmt.Errorf("the offsets of %s: %w", group, err)
		}
		found, err := p.checker.read(p.wire, in, max(0, r.Topics[0].Partitions[0].Offset), math.MaxInt32)
		if err != nil {
			return err
		}
		if len(found.records) == 0 {
			continue
		}

		// Each receipt names half of the payments.
		var halves [2]string
		for i, record := range found.records {
			halves[i%2] += " " + record.value
		}
		for i, out := range routesOf(receipts) {
			if err := p.write(out, halves[i], false); err != nil {
				return err
			}
		}
		if err := p.consumed(group, in, found.next); err != nil {
			return err
		}
		if err := end(); err != nil {
			return err
		}
	}
	return nil
}
