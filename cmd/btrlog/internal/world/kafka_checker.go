package world

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The topics of transactions. Each record's value is unique, and its key is its producer.
const (
	payments = "payments"
	receipts = "receipts" // name the payments that they were made from
	balances = "balances" // a script may compact it
)

var sizeOfTopic = map[string]int32{payments: 3, receipts: 2, balances: 1}

func routesOf(topics ...string) (all []route) {
	for _, topic := range topics {
		for i := range sizeOfTopic[topic] {
			all = append(all, route{topic: topic, partition: i})
		}
	}
	return all
}

// outcome is what a producer knows of its transaction.
type outcome int

const (
	uncommitted outcome = iota // it is open or aborted
	inDoubt
	committed
)

type transaction struct {
	number   int
	producer string
	id       int64
	began    time.Time
	outcome  outcome
	// confirmed is when its producer or a consumer first learned that it is committed, or zero.
	confirmed time.Time
	values    map[string]route
}

// checker judges what consumers with read_committed get. It knows only what producers were told.
type checker struct {
	brokers *brokers
	world   *world
	// Only the steps use these.
	cashier     string // the producer that makes the receipts
	producers   map[string]*producer
	loads       []<-chan struct{}
	isCompacted bool

	mu      sync.Mutex // guards the rest, and the transactions
	all     []*transaction
	byValue map[string]*transaction
}

func (c *checker) newTransaction(producer string, id int64) *transaction {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := &transaction{number: len(c.all) + 1, producer: producer, id: id, began: time.Now(), values: map[string]route{}}
	c.all = append(c.all, t)
	return t
}

func (c *checker) newValue(t *transaction, to route) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	value := fmt.Sprint(t.number, "/", len(t.values))
	t.values[value] = to
	c.byValue[value] = t
	return value
}

func (c *checker) note(t *transaction, o outcome) {
	c.mu.Lock()
	defer c.mu.Unlock()
	t.outcome = o
	if o == committed {
		t.confirm()
	}
}

func (t *transaction) confirm() {
	if t.confirmed.IsZero() {
		t.confirmed = time.Now()
	}
}

func (t *transaction) String() string {
	return fmt.Sprintf("transaction %d of %s (producer %d, begun at %s)", t.number, t.producer, t.id,
		t.began.Format("04:05.000"))
}

// createTopics also completes one that a loss has cut short.
func (c *checker) createTopics(w *wire) error {
	for _, name := range []string{payments, receipts, balances} {
		topics := []kmsg.CreateTopicsRequestTopic{{Topic: name, NumPartitions: sizeOfTopic[name],
			ReplicationFactor: -1}}
		_, err := ask[kmsg.Response](w, route{}, &kmsg.CreateTopicsRequest{Version: 5, Topics: topics})
		if errors.Is(err, kerr.TopicAlreadyExists) {
			grown := []kmsg.CreatePartitionsRequestTopic{{Topic: name, Count: sizeOfTopic[name]}}
			_, err = ask[kmsg.Response](w, route{}, &kmsg.CreatePartitionsRequest{Topics: grown})
		}
		if err != nil && !errors.Is(err, kerr.InvalidPartitions) {
			return err
		}
	}
	return nil
}

type consumedRecord struct{ value, text string }

// reading is a partition from some offset up to its last stable one.
type reading struct {
	records   []consumedRecord
	next, end int64
}

// read fails the run if it gets a record twice, or one that nobody has tried to commit.
func (c *checker) read(w *wire, from route, offset int64, bytes int32) (found reading, _ error) {
	isSeen := map[string]bool{}
	for found.next = offset; ; {
		part := kmsg.NewFetchRequestTopicPartition()
		part.Partition = from.partition
		part.FetchOffset = found.next
		part.PartitionMaxBytes = bytes
		req := &kmsg.FetchRequest{Version: 11, IsolationLevel: 1, MaxBytes: bytes}
		req.Topics = []kmsg.FetchRequestTopic{{Topic: from.topic, Partitions: []kmsg.FetchRequestTopicPartition{part}}}
		r, err := ask[*kmsg.FetchResponse](w, from, req)
		if err != nil {
			return found, fmt.Errorf("%s-%d at offset %d: %w", from.topic, from.partition, found.next, err)
		}

		raw := &r.Topics[0].Partitions[0]
		options := kgo.ProcessFetchPartitionOpts{Offset: found.next, IsolationLevel: kgo.ReadCommitted()}
		decoded, next := kgo.ProcessFetchPartition(options, raw, kgo.DefaultDecompressor(), nil)
		for _, record := range decoded.Records {
			value, text, _ := strings.Cut(string(record.Value), " ")
			c.see(value, isSeen[value])
			isSeen[value] = true
			found.records = append(found.records, consumedRecord{value: value, text: text})
		}
		isStuck := next <= found.next
		found.next = next
		found.end = raw.HighWatermark
		if decoded.Err != nil || isStuck || next >= raw.LastStableOffset {
			return found, decoded.Err
		}
	}
}

func (c *checker) see(value string, isRepeated bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := c.byValue[value]
	if t == nil {
		c.world.fail(Durability, "a consumer has got %q, which nobody has produced", value)
		return
	}
	t.confirm()
	if t.outcome == uncommitted {
		c.world.fail(Durability, "an aborted read: a consumer has got %s of %v", value, t)
	}
	if isRepeated {
		c.world.fail(Durability, "a duplicate: a consumer has got %s of %v twice", value, t)
	}
}

// readAll returns the text of each value, once no transaction is open.
func (c *checker) readAll(w *wire) (map[string]string, error) {
	texts := map[string]string{}
	for _, from := range routesOf(payments, receipts, balances) {
		found, err := c.read(w, from, 0, math.MaxInt32)
		if err == nil && found.next < found.end {
			err = fmt.Errorf("%s-%d is stuck at offset %d of %d", from.topic, from.partition, found.next, found.end)
		}
		if err != nil {
			return nil, err
		}
		for _, r := range found.records {
			texts[r.value] = r.text
		}
	}
	return texts, nil
}

// verify runs when a gateway works again.
func (c *checker) verify(owed debt) {
	w := c.world
	cashier := c.producer(c.cashier)
	var texts map[string]string
	// The first read comes before any producer, which could help the gateway to end a transaction.
	read := func() (err error) {
		texts, err = c.readAll(cashier.wire)
		return err
	}
	copyRest := func() error { return cashier.copyPayments(func() error { return cashier.end(true) }) }
	for _, step := range []func() error{func() error { return c.createTopics(cashier.wire) }, read, copyRest, read} {
		if err := w.eventually(recoveryLimit, step); err != nil {
			w.fail(Recovery, "transactions do not work again: %v", err)
		}
		if w.failed() {
			return
		}
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	// Only a loss without order may tear a transaction, or a compaction that has overtaken a
	// mirror.
	mayTear := w.hasLostUnordered(kafkaKind) || c.isCompacted && owed.isCut
	c.verifyWhole(texts, owed, mayTear)
	if !mayTear {
		c.verifyReceipts(texts)
	}
}

// verifyWhole tests that each transaction is there as a whole or not at all.
func (c *checker) verifyWhole(texts map[string]string, owed debt, mayTear bool) {
	hasLater := map[string]bool{} // a balance, by producer
	trace := c.world.traced()
	for _, t := range slices.Backward(c.all) {
		var present, absent []string
		for value, at := range t.values {
			if _, has := texts[value]; has && at.topic == balances {
				hasLater[t.producer] = true
			}
		}
		for value, at := range t.values {
			if _, has := texts[value]; has {
				present = append(present, value)
			} else if at.topic != balances || !c.isCompacted || !hasLater[t.producer] {
				absent = append(absent, value)
			}
		}

		report := fmt.Sprintf(`rest stays committed.* producer=%d .* records=%d `, t.id, len(t.values))
		if len(present) == 1 && t.values[present[0]].topic == balances { // a compaction may have its marker
			report += "|are compacted or deleted.* partition=" + balances
		}
		switch {
		case len(absent) == 0:
		case !t.confirmed.IsZero() && owed.covers(t.began) && owed.covers(t.confirmed):
			c.world.fail(Durability, "a lost write: %v lacks %v", t, absent)
		case len(present) == 0:
		case !mayTear:
			c.world.fail(Durability, "a torn write: %v has %v, and lacks %v", t, present, absent)
		case !regexp.MustCompile(report).MatchString(trace):
			c.world.fail(Truth, "no gateway has reported that %v has lost %v", t, absent)
		}
	}
}

// verifyReceipts tests that each payment has had its effect exactly once.
func (c *checker) verifyReceipts(texts map[string]string) {
	surplus := map[string]int{}
	for value, text := range texts {
		switch c.byValue[value].values[value].topic {
		case payments:
			surplus[value]--
		case receipts:
			for _, payment := range strings.Fields(text) {
				surplus[payment]++
			}
		}
	}
	for value, n := range surplus {
		if n != 0 {
			c.world.fail(Durability, "the receipts for %s of %v are off by %d", value, c.byValue[value], n)
		}
	}
}
