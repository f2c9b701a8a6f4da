package sim

import (
	"math/rand/v2"

	"github.com/btrlog/btrlog/internal/protocol"
)

// endpoint is the address of a node or a client on the simulated network.
type endpoint uint64

// class is a category of messages. The network can delay each class separately.
type class uint8

const (
	classOpen class = iota
	classAppend
	classRepair
	classFetch
	classActivate
	classWatermark
	classRead
	classAck
	classReply
	classes
)

var classNames [classes]string = [...]string{
	"open", "append", "repair", "fetch", "activate", "watermark", "read", "ack", "reply",
}

func (c class) String() string { return classNames[c] }

// classOfKind is indexed by the kind of the message. It does not compile if an entry is missing.
var classOfKind [protocol.KindEnd]class = [...]class{
	classReply,
	classOpen,
	classReply, // open-reply
	classAppend,
	classAck,
	classFetch,
	classReply, // fetch-reply
	classActivate,
	classWatermark,
	classRead,
	classReply, // read-reply
	classReply, // drop: a separate class would change the behaviour of every seed
}

func classOf(m protocol.Message) class {
	if a, ok := m.(*protocol.Append); ok && a.Kind != protocol.AppendNormal {
		return classRepair
	}
	return classOfKind[m.MessageKind()]
}

// starvation delays some classes of messages at one host. It produces orders of events that random
// delays would rarely produce.
type starvation struct {
	classes      uint16   // one bit per class
	host         endpoint // the sender or the receiver
	until, delay protocol.Time
}

// network carries encoded packets. It loses, duplicates, delays and reorders them, and it can block
// a link in one direction.
type network struct {
	sched       *scheduler
	rng         *rand.Rand
	params      *params
	counters    *counters
	hosts       map[endpoint]func(from endpoint, packet []byte)
	blocked     map[[2]endpoint]protocol.Time // when each blocked direction opens again
	unreachable map[endpoint]protocol.Time    // hosts that no one can reach, and until when
	starved     []starvation
	healed      bool
	loss        float64 // loss rate after healing, while the auditor moves a log
	trace       func(from, to endpoint, what string, packet []byte)
}

func newNetwork(s *scheduler, rng *rand.Rand, p *params, c *counters) *network {
	return &network{
		sched:       s,
		rng:         rng,
		params:      p,
		counters:    c,
		hosts:       map[endpoint]func(endpoint, []byte){},
		blocked:     map[[2]endpoint]protocol.Time{},
		unreachable: map[endpoint]protocol.Time{},
	}
}

// block drops all packets from a to b until the given time. The other direction stays open.
func (n *network) block(a, b endpoint, until protocol.Time) {
	k := [2]endpoint{a, b}
	n.blocked[k] = max(n.blocked[k], until)
}

// isBlocked reports whether the direction from a to b is blocked now.
func (n *network) isBlocked(a, b endpoint) bool { return n.sched.now < n.blocked[[2]endpoint{a, b}] }

// heal ends all network faults permanently.
func (n *network) heal() {
	n.healed = true
	clear(n.blocked)
	clear(n.unreachable)
	n.starved = nil
}

func (n *network) latency(from, to endpoint, c class) protocol.Time {
	d := n.params.netDelay + protocol.Time(n.rng.ExpFloat64()*float64(n.params.netJitter))
	if !n.healed && n.rng.Float64() < n.params.netStall {
		// A stalled packet may arrive after its own retransmission, a takeover or a crash.
		d += protocol.Time(n.rng.Int64N(int64(n.params.netStallMax) + 1))
		n.counters.add(&n.counters.Delayed)
	}
	for i := range n.starved {
		if s := &n.starved[i]; s.classes>>c&1 != 0 && (s.host == from || s.host == to) && n.sched.now < s.until {
			d += s.delay
			n.counters.add(&n.counters.Starved)
		}
	}
	return d
}

// send takes ownership of packet.
func (n *network) send(from, to endpoint, c class, packet []byte) {
	n.counters.add(&n.counters.Packets)
	if n.sched.now < n.unreachable[from] || n.sched.now < n.unreachable[to] {
		n.counters.add(&n.counters.Partitioned)
		return
	}
	if until, ok := n.blocked[[2]endpoint{from, to}]; ok {
		if n.sched.now < until {
			n.counters.add(&n.counters.Partitioned)
			return
		}
		delete(n.blocked, [2]endpoint{from, to})
	}
	if !n.healed {
		if n.rng.Float64() < n.params.netLoss {
			n.counters.add(&n.counters.Lost)
			return
		}
		if n.rng.Float64() < n.params.netDup {
			n.counters.add(&n.counters.Duplicated)
			n.deliver(from, to, c, packet)
		}
	}
	if n.loss > 0 && n.rng.Float64() < n.loss {
		n.counters.add(&n.counters.Lost)
		return
	}
	n.deliver(from, to, c, packet)
}

func (n *network) deliver(from, to endpoint, c class, packet []byte) {
	n.sched.after(n.latency(from, to, c), func() {
		if n.trace != nil {
			n.trace(from, to, "packet", packet)
		}
		if host := n.hosts[to]; host != nil {
			host(from, packet)
		}
	})
}

// connects reports whether a packet from a can reach b now.
func (n *network) connects(a, b endpoint) bool {
	return !n.isBlocked(a, b) && n.sched.now >= max(n.unreachable[a], n.unreachable[b])
}
