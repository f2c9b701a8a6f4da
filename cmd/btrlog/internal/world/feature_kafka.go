package world

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka"
	"github.com/btrlog/btrlog/internal/client/encrypt"
	"github.com/btrlog/btrlog/internal/testkit/memnet"
)

const (
	kafkaKind  = "kafka"
	topic      = "orders"
	kafkaUser  = "billing"
	partitions = 2
	// ofTopics and a partition's number match its log in any topic, whose id has 32 digits.
	ofTopics = "kafka-????????????????????????????????-"
)

func kafkaFeatures() []feature {
	id := func(d *dice) string { return d.pick("1", "2") }
	count := func(d *dice) string { return flag("count", d.lsn()) }
	nothing := func(*dice) string { return "" }
	user := func(verb, flags string) command {
		generate := func(*dice) string { return words(kafkaUser, flags) }
		return command{path: "kafka user " + verb, generate: generate, inSteps: true} // it takes the catalog over
	}
	return []feature{{
		name: "kafka",
		// A gateway has dozens of logs.
		fits:     func(s setup) bool { return s.maxLogs == 0 && !s.secure },
		rare:     true,
		prologue: func(*dice) []string { return []string{"kafka-start 1", "kafka-produce --count=4"} },
		snag:     func(d *dice) string { return d.snagStep(gatewayDaemon, "put logs/", "get logs/", "delete") },
		logs:     []string{"kafka-catalog"},
		patterns: []string{"kafka-*", ofTopics + "0"},
		commands: []command{
			user("add", "--ops=read"), user("grant", "--ops=append"), user("password", ""), user("delete", ""),
			user("reset-acls", ""), {path: "kafka user list"},
		},
		sweeps: []sweep{{
			stage:      []string{"world", "kafka-start 1", "kafka-produce --count=4"},
			line:       "gateway put logs/",
			work:       []string{"kafka-delete-topic", "sleep 45s"},
			intrusions: [][]string{{"kafka-start 2", "kafka-produce --count=4"}},
		}},
		actions: []action{
			{name: "kafka-start", generate: id, run: startGateway},
			{name: "kafka-kill", generate: id, run: striking((*process).kill)},
			{name: "kafka-pause", run: striking(pauseGateway)},
			{name: "kafka-produce", generate: count, run: func(w *world, l line) {
				_ = brokersOf(w).produce(l.number("count", 1)) // it is in the trace
			}},
			{name: "kafka-delete-topic", generate: nothing, run: func(w *world, _ line) { brokersOf(w).deleteTopic() }},
		},
	}}
}

// brokers is a Kafka cluster of gateways, and what it has acknowledged.
type brokers struct {
	world    *world
	gateways map[string]*process
	acked    []produced
	// doubtful means that a request to delete the topic has had no answer.
	doubtful bool
	keys     *btrlog.KeyRing // nil unless the gateways encrypt
	checker  *checker        // nil without transactions

	consumers map[string]*consumer
	joins     int
}

type produced struct {
	payload
	partition int32
	offset    int64
	at        time.Time
}

func brokersOf(w *world) *brokers {
	return programOf(w, "kafka", func() *brokers {
		return &brokers{world: w, gateways: map[string]*process{}, consumers: map[string]*consumer{}}
	})
}

func gatewayAddress(p *process) string { return netip.AddrPortFrom(p.host.Addr, 9092).String() }

func (b *brokers) addressesIn(r *region) (all []string) {
	for _, id := range slices.Sorted(maps.Keys(b.gateways)) {
		if p := b.gateways[id]; regionOf(p.addr) == r.number {
			all = append(all, gatewayAddress(p))
		}
	}
	return all
}

// startGateway is "kafka-start ID". The first decides with --encrypted whether all have keys.
func startGateway(w *world, l line) {
	b := brokersOf(w)
	if l.has("encrypted") && len(b.gateways) == 0 {
		b.keys = parsed(btrlog.ParseKeyRing(encrypt.NewKeys(time.Now()).Text()))
	}
	b.start(l.word(0))
}

// striking returns a step that does something to a gateway. With --after=N, that happens beside the
// next steps, once a packet could have crossed the network N times.
func striking(fault func(*process)) func(*world, line) {
	return func(w *world, l line) {
		switch p := brokersOf(w).gateways[l.word(0)]; {
		case p == nil:
		case !l.has("after"):
			fault(p)
		default:
			w.aside(func() {
				w.sleep(time.Duration(l.number("after", 0))*memnet.Delay + memnet.Delay/2)
				fault(p)
			})
		}
	}
}

// pauseGateway holds all its packets back for so long that the others replace it.
func pauseGateway(p *process) {
	const length = 6 * time.Second
	w := p.world
	w.troubles.begin(trouble{kind: paused, addr: p.addr})
	w.applyCuts()
	w.aside(func() {
		w.sleep(length)
		w.troubles.end(func(fault trouble) bool { return fault.addr == p.addr })
		if w.ctx.Err() == nil {
			w.applyCuts()
		}
	})
}

// start moves a gateway that runs outside the catalog's home.
func (b *brokers) start(id string) {
	w, r := b.world, b.world.homeFor("kafka-catalog")
	if p := b.gateways[id]; p != nil && p.ctx.Err() == nil && regionOf(p.addr) == r.number {
		return
	}
	b.kill(id)
	p := w.newProcess("the gateway "+id, r)
	p.consents = []consent{{act: trim, log: "kafka-*", kind: kafkaKind}, {act: erase, log: ofTopics + "*"}}
	p.daemon = gatewayDaemon
	p.keys = b.keys
	b.gateways[id] = p

	ready := make(chan struct{})
	cfg := kafka.Config{
		ID:            int32(parsed(strconv.Atoi(id))),
		Listen:        gatewayAddress(p),
		ListenTCP:     func(at *net.TCPAddr) (net.Listener, error) { return p.host.Listen(at.AddrPort()) },
		Partitions:    partitions,
		MaintainEvery: collectEvery,
		Logger:        p.logger(),
	}
	serves := sync.OnceFunc(func() { close(ready) })
	cfg.Ready = func(string) { serves() }
	w.supervise(p, r, func(client *btrlog.Client) error { return kafka.Run(p.ctx, client, cfg) })
	awaits(ready, userPatience)
}

func (b *brokers) kill(id string) {
	if p := b.gateways[id]; p != nil {
		p.kill()
		delete(b.gateways, id)
	}
}

// withClient gives a new client of Kafka some time for its work.
func (b *brokers) withClient(work func(context.Context, *kgo.Client) error, options ...kgo.Opt) error {
	var seeds []string
	for _, id := range slices.Sorted(maps.Keys(b.gateways)) {
		seeds = append(seeds, gatewayAddress(b.gateways[id]))
	}
	if len(seeds) == 0 {
		return errors.New("no gateway runs")
	}
	p := b.world.newProcess("a client of Kafka", b.world.homeFor("kafka-catalog"))
	defer p.kill()
	client := parsed(kgo.NewClient(append(options, kgo.SeedBrokers(seeds...), kgo.Dialer(p.host.DialContext))...))
	ctx, cancel := context.WithTimeout(p.ctx, userPatience)
	defer cancel()

	// An idempotent producer outlasts its context, but not its client.
	closed := b.world.aside(func() {
		<-ctx.Done()
		client.Close()
	})
	err := work(ctx, client)
	cancel()
	<-closed
	if err != nil {
		b.world.note("  %s: %v", p.name, err)
	}
	return err
}

func (b *brokers) produce(count int) error {
	return b.withClient(func(ctx context.Context, client *kgo.Client) error {
		for i := range count {
			p := b.world.ledger.newPayload(100)
			record := &kgo.Record{Topic: topic, Partition: int32(i % partitions), Value: p.bytes()}
			if err := client.ProduceSync(ctx, record).FirstErr(); err != nil {
				return err
			}
			b.acked = append(b.acked, produced{p, record.Partition, record.Offset, time.Now()})
		}
		return nil
	}, kgo.AllowAutoTopicCreation(), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0))
}

// deleteTopic forgets all records so far. After a failure, the topic may go at any later time.
func (b *brokers) deleteTopic() {
	b.acked = nil
	err := b.withClient(func(ctx context.Context, client *kgo.Client) error {
		name := topic
		request := kmsg.NewPtrDeleteTopicsRequest()
		request.TopicNames = []string{topic}
		request.Topics = []kmsg.DeleteTopicsRequestTopic{{Topic: &name}}
		_, err := request.RequestWith(ctx, client)
		return err
	})
	b.doubtful = b.doubtful || err != nil
}

// consume returns an error unless it reaches all records that are owed. It fails the run if one
// comes twice, has other bytes, or is passed over.
func (b *brokers) consume(owed []produced) error {
	return b.withClient(func(ctx context.Context, client *kgo.Client) error {
		seen := map[string]bool{}
		for len(owed) > 0 && !b.world.failed() {
			fetches := client.PollFetches(ctx)
			if err := fetches.Err(); err != nil {
				return fmt.Errorf("offset %d of partition %d is missing: %w", owed[0].offset, owed[0].partition, err)
			}
			for _, record := range fetches.Records() {
				if seen[string(record.Value)] {
					b.world.fail(Durability, "Kafka has a duplicate at offset %d of partition %d",
						record.Offset, record.Partition)
				}
				seen[string(record.Value)] = true
				owed = slices.DeleteFunc(owed, func(p produced) bool { return b.settles(record, p) })
			}
		}
		return nil
	}, kgo.ConsumeTopics(topic))
}

// settles reports whether a consumer has reached an owed record, and then judges what it has got.
func (b *brokers) settles(got *kgo.Record, owed produced) bool {
	if got.Partition != owed.partition || got.Offset < owed.offset {
		return false
	}
	if got.Offset > owed.offset || !bytes.Equal(got.Value, owed.bytes()) {
		b.world.fail(Durability, "Kafka omits offset %d of partition %d, or has other bytes there",
			owed.offset, owed.partition)
	}
	return true
}

func (*brokers) owns(log string) bool { return strings.HasPrefix(log, "kafka") }

// verify starts anew in the catalog's home, as an operator does after a switch.
func (b *brokers) verify() {
	w := b.world
	killAll := func() {
		for id := range b.gateways {
			b.kill(id)
		}
	}
	if b.checker != nil {
		b.checker.stopProducers()
	}
	b.verifyConsumers()
	killAll()
	defer killAll()
	owed, altered := w.debtOf(kafkaKind)
	if altered || w.isHandedOver("kafka-catalog") {
		w.note("Kafka is excused, because operators have altered its logs")
		return
	}

	b.start("1")
	if err := w.eventually(recoveryLimit, func() error { return b.produce(partitions) }); err != nil {
		w.fail(Recovery, "Kafka does not work again: %v", err)
	}
	b.acked = slices.DeleteFunc(b.acked, func(p produced) bool { return b.doubtful || !owed.covers(p.at) })
	if err := w.eventually(recoveryLimit, func() error { return b.consume(slices.Clone(b.acked)) }); err != nil {
		w.fail(Durability, "Kafka has lost what it has acknowledged: %v", err)
	}
	b.verifyUser(owed)
	if b.checker != nil {
		b.checker.verify(owed)
	}
}

// verifyUser tests that the user exists if and only if the last command about it has said so.
func (b *brokers) verifyUser(owed debt) {
	w, r := b.world, b.world.homeFor("kafka-catalog")
	last, settled := w.lastWord(r, func(c *call) bool { return slices.Contains(c.line.words, kafkaUser) })
	if last == nil || !settled || !owed.covers(last.began) || !owed.covers(last.ended) {
		return
	}
	list := w.operate(r, "kafka user list")
	deleted := last.path == "kafka user delete"
	if list.code != 0 || strings.Contains(list.stdout.String(), kafkaUser) == deleted {
		w.fail(Durability, "%s has succeeded, but the users are: %s%s", last.process.name, &list.stdout, &list.stderr)
	}
}
