package world

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	consumerGroup = "kitchen"
	// handoverLimit is a dead member's session, and some heartbeats of the others.
	handoverLimit = 45*time.Second + 15*time.Second
)

func consumerFeatures() []feature {
	who := func(d *dice) string { return d.pick("ann", "ben", "cat") }
	join := func(d *dice) string { return words(who(d), flag("miss", d.IntN(4))) }
	return []feature{{
		name:      "consumers",
		fits:      func(s setup) bool { return s.maxLogs == 0 && !s.secure },
		onRequest: true,
		prologue: func(d *dice) []string {
			return []string{"kafka-start 1", "kafka-start 2", "kafka-produce --count=2", "kafka-join " + join(d)}
		},
		// The last fault is the one that no later rebalance mends.
		runbook: func(d *dice) (steps []string) {
			for range 4 {
				change := d.pick("kafka-join "+join(d), "kafka-join "+join(d), "kafka-leave "+who(d))
				fault := d.pick("kafka-pause "+d.pick("1", "2"), "sleep 1s")
				steps = append(steps, strings.Join([]string{change, d.pick("sleep 1s", "sleep 6s"), fault}, "\n"))
			}
			return steps
		},
		actions: []action{
			{name: "kafka-join", generate: join, run: joinGroup},
			{name: "kafka-leave", generate: who, run: leaveGroup},
		},
	}}
}

// consumer is a member of the newer protocol, with the habits of librdkafka:
//
//   - It waits for a reply only as long as its heartbeats are apart.
//   - After such a wait, it repeats its heartbeat. It sends all fields only after an error.
//   - It lists its partitions only if a reply has changed them.
type consumer struct {
	wire   *wire
	id     string
	seeds  []string
	leaves chan struct{}
	ended  <-chan struct{}

	epoch      int32
	interval   time.Duration
	sendsAll   bool
	owesAnswer bool
	// toMiss counts the replies that change its partitions, down to the one that is lost.
	toMiss int

	mu    sync.Mutex // guards owned, which only the consumer's goroutine changes
	owned []kmsg.ConsumerGroupHeartbeatRequestTopic
}

// joinGroup is "kafka-join NAME". An earlier process of that name leaves first. With --miss=N, the
// Nth reply that would change the member's partitions is lost.
func joinGroup(w *world, l line) {
	leaveGroup(w, l)
	b := brokersOf(w)
	home := w.homeFor("kafka-catalog")
	b.joins++
	c := &consumer{
		wire:   newWire(w.newProcess("the consumer "+l.word(0), home), b.addressesIn(home)),
		id:     fmt.Sprint(l.word(0), "-", b.joins),
		seeds:  b.addressesIn(home),
		leaves: make(chan struct{}),
		toMiss: l.number("miss", 0),
	}
	c.rejoin()
	c.ended = w.aside(c.run)
	b.consumers[l.word(0)] = c
}

// leaveGroup is "kafka-leave NAME".
func leaveGroup(w *world, l line) {
	b := brokersOf(w)
	if c := b.consumers[l.word(0)]; c != nil {
		close(c.leaves)
		awaits(c.ended, replyPatience)
		c.wire.process.kill()
		delete(b.consumers, l.word(0))
	}
}

func (c *consumer) run() {
	for c.wire.process.ctx.Err() == nil {
		if awaits(c.leaves, c.beat()) {
			c.epoch = -1
			c.beat()
			return
		}
	}
}

func (c *consumer) rejoin() {
	c.own([]kmsg.ConsumerGroupHeartbeatRequestTopic{})
	c.epoch = 0
	c.interval = replyPatience
	c.sendsAll = true
}

func (c *consumer) own(partitions []kmsg.ConsumerGroupHeartbeatRequestTopic) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.owned = partitions
}

// beat sends one heartbeat, and returns the pause before the next.
func (c *consumer) beat() time.Duration {
	const afterFailure = 500 * time.Millisecond
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Version = 1
	req.Group = consumerGroup
	req.MemberID = c.id
	req.MemberEpoch = c.epoch
	if c.sendsAll {
		req.RebalanceTimeoutMillis = 300_000
		req.SubscribedTopicNames = []string{topic}
	}
	if c.sendsAll || c.owesAnswer {
		req.Topics = c.owned
	}

	c.wire.replyLimit = c.interval
	r, err := c.wire.once(routeOfGroup(consumerGroup), req)
	switch {
	case err == nil:
		return c.obey(r.(*kmsg.ConsumerGroupHeartbeatResponse))
	case errors.Is(err, kerr.FencedMemberEpoch), errors.Is(err, kerr.UnknownMemberID):
		c.rejoin()
	case !errors.Is(err, os.ErrDeadlineExceeded):
		c.sendsAll = true
	}
	return afterFailure
}

func (c *consumer) obey(r *kmsg.ConsumerGroupHeartbeatResponse) (pause time.Duration) {
	given := c.owned
	if r.Assignment != nil {
		given = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		for _, t := range r.Assignment.Topics {
			given = append(given, kmsg.ConsumerGroupHeartbeatRequestTopic(t))
		}
	}
	isChange := !slices.Equal(namesOf(given), namesOf(c.owned))
	if isChange {
		c.toMiss--
		if c.toMiss == 0 {
			return c.interval
		}
	}

	c.own(given)
	c.epoch = r.MemberEpoch
	c.interval = time.Duration(r.HeartbeatIntervalMillis) * time.Millisecond
	c.sendsAll = false
	c.owesAnswer = isChange
	if isChange {
		return 0
	}
	return c.interval
}

func namesOf(topics []kmsg.ConsumerGroupHeartbeatRequestTopic) (partitions []string) {
	for _, t := range topics {
		for _, index := range t.Partitions {
			partitions = append(partitions, fmt.Sprintf("%x-%d", t.TopicID, index))
		}
	}
	slices.Sort(partitions)
	return partitions
}

// verifyConsumers tests that each partition gets one owner, and then stops the members. It runs
// before the gateways restart, since that would mend a group which is stuck.
func (b *brokers) verifyConsumers() {
	w := b.world
	if len(b.consumers) == 0 {
		return
	}
	defer func() {
		for _, c := range b.consumers {
			c.wire.process.kill()
		}
	}()

	// A member knows only the gateways that ran at its start.
	var running []string
	for _, p := range b.gateways {
		if p.ctx.Err() == nil && regionOf(p.addr) == w.homeFor("kafka-catalog").number {
			running = append(running, gatewayAddress(p))
		}
	}
	for _, c := range b.consumers {
		if !slices.ContainsFunc(c.seeds, func(seed string) bool { return slices.Contains(running, seed) }) {
			return
		}
	}
	_, altered := w.debtOf(kafkaKind)
	if altered || w.isHandedOver("kafka-catalog") || b.produce(partitions) != nil {
		return
	}

	if err := w.eventually(handoverLimit, b.checkOwners); err != nil {
		w.fail(Recovery, "the group %s is stuck: %v", consumerGroup, err)
	}
}

func (b *brokers) checkOwners() error {
	owners := map[string][]string{}
	for name, c := range b.consumers {
		c.mu.Lock()
		for _, partition := range namesOf(c.owned) {
			owners[partition] = append(owners[partition], name)
		}
		c.mu.Unlock()
	}
	isShared := func(names []string) bool { return len(names) > 1 }
	if len(owners) != partitions || slices.ContainsFunc(slices.Collect(maps.Values(owners)), isShared) {
		return fmt.Errorf("its %d partitions have the owners %v", partitions, owners)
	}
	return nil
}
