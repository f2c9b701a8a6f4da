package transport

import (
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/auth/seal"
	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// MaxBundledBytes is the size above which a message gains nothing from sharing a packet.
	MaxBundledBytes = 16 << 10
	// streamFromBytes is the size at and above which a bundle costs less on a stream than in
	// datagrams.
	streamFromBytes = 3 * wire.SafeDatagramBytes
	// fullBytes is how many bytes of messages the receiver gathers before it sends them without
	// waiting for the end of its turn.
	fullBytes = 512 << 10
	// keepBytes is the size of the largest buffer that an outbox keeps for as long as the outbox is
	// in use.
	keepBytes = 256 << 10
	// keepLargeBytes limits the total size of an outbox's messages that exceed keepBytes. Their
	// buffers are kept until the next trim, so that a series of large records does not allocate for
	// each one.
	keepLargeBytes = 32 << 20
	// batchPackets is the number of packets in one system call.
	batchPackets = 64
)

// Outbox gathers messages until Transport.Send. The zero value is empty and ready for use. An
// Outbox belongs to one goroutine at a time.
type Outbox struct {
	bundling bool     // messages to the same shard share packets
	buffers  *buffers // nil while the outbox is empty
}

// buffers is the reusable memory of an Outbox. Elements beyond the length of its slices keep their
// memory, so that it can be reused.
type buffers struct {
	batch    *ring.Batch
	messages []*Message
	packets  []packet
	bundles  []bundle
	byTarget map[target]int // index into bundles, used only when there are many
	sealed   []byte         // the sealed packets in batch
	head     []byte         // a packet's header with its prefix; see cross
	vouchers [protocol.MaxForwarded][]byte
	bytes    int
	idle     bool // not used since the last trim
}

type packet struct {
	target
	head [wire.HeaderBytes]byte
	body []byte
}

// target is what the messages of one bundle have in common.
type target struct {
	to          ring.Addr
	keys        *seal.Channels // nil without credentials
	incarnation protocol.Incarnation
	again       bool // retransmissions stay off the bundle stream, which may be what failed
	hop
}

type bundle struct {
	target
	lane     *lane          // nil if the shard is not known
	limit    int            // largest datagram, in bytes
	log      protocol.LogID // 0 if there are several
	messages wire.Bundle
}

// Message is an encoded message that can go to several peers. It is valid until the next message is
// added to its outbox.
type Message struct {
	writer  wire.Writer
	buf     []byte
	records protocol.Append
	run     protocol.Send
	inUse   bool // a packet refers to buf
}

// Len returns the size, in bytes, of a packet with only this message.
func (m *Message) Len() int { return m.writer.Len() }

// grow lengthens s by one element and returns it. The element still has the memory that it was
// given when it was last used.
func grow[T any](s *[]T) *T {
	if n := len(*s); n < cap(*s) {
		*s = (*s)[:n+1]
	} else {
		*s = append(*s, *new(T))
	}
	return &(*s)[len(*s)-1]
}

func (t *Transport) newMessage(out *Outbox, limit int) *Message {
	if out.buffers == nil {
		out.buffers = t.outboxes.get(t.socket)
	}
	b := out.buffers
	if n := len(b.messages); n == 0 || b.messages[n-1].inUse {
		if slot := grow(&b.messages); *slot == nil {
			*slot = new(Message)
		}
	}
	m := b.messages[len(b.messages)-1]
	m.writer.Reset(m.buf, limit, t.cluster, 0)
	return m
}

// EncodeAppend encodes a run of records for Peer.SendAppend. A writer can send the result to all
// its peers without encoding the records again.
func (t *Transport) EncodeAppend(out *Outbox, w *protocol.Writer, run protocol.Send) (*Message, error) {
	m := t.newMessage(out, wire.MaxFrameBytes)
	m.run = run
	packet := w.Fill(run, &m.records, m.writer.BeginAppend())
	err := m.writer.EndAppend(packet, &m.records)
	m.buf = m.writer.Buffer()
	return m, err
}

// add queues a message for a peer.
func (out *Outbox) add(p *Peer, at *location, to target, m *Message) {
	b, l, log := out.buffers, p.lane.Load(), p.endpoint.log
	b.bytes += m.Len()
	if !out.bundling || m.Len() > MaxBundledBytes {
		b.addPacket(&to, m.writer.Head(to.incarnation), m)
		if l != nil {
			l.sent(log)
		}
		if to.also[0] != nil {
			to.sent(log)
		}
		return
	}
	k := b.findBundle(to)
	if k == nil {
		k = grow(&b.bundles)
		k.target, k.lane, k.limit, k.log = to, l, min(at.limit, wire.SafeDatagramBytes), log
		k.limit -= to.peers() * wire.PeerBytes(to.keys != nil)
		if len(b.bundles) > scannedBundles {
			b.byTarget[to] = len(b.bundles) - 1
		}
	}
	if k.lane != l {
		k.lane = nil // the well-known port forwards to other shards, but its stream does not
	}
	if k.log != log {
		k.log = 0
	}
	k.messages.Add(m.writer.Body())
}

func (b *buffers) addPacket(to *target, head [wire.HeaderBytes]byte, m *Message) {
	b.packets = append(b.packets, packet{*to, head, m.writer.Body()})
	m.inUse = true
}

// scannedBundles is how many of the first bundles are found by a linear scan. Later ones are found
// through a map. For so few bundles, a scan is faster than a map.
const scannedBundles = 8

func (b *buffers) findBundle(to target) *bundle {
	for i := range min(len(b.bundles), scannedBundles) {
		if k := &b.bundles[i]; k.incarnation == to.incarnation && k.target == to {
			return k
		}
	}
	if i, ok := b.byTarget[to]; ok {
		return &b.bundles[i]
	}
	return nil
}

func (t *Transport) sendIfFull(out *Outbox) {
	if out.buffers != nil && out.buffers.bytes >= fullBytes {
		t.Send(out)
	}
}

// Send sends all messages in the outbox and empties it. The caller should hold no lock.
func (t *Transport) Send(out *Outbox) {
	b := out.buffers
	if b == nil {
		return
	}
	// Bundles go first, so that small messages do not wait while the kernel copies large ones.
	for i := range b.bundles {
		t.sendBundle(b, &b.bundles[i])
	}
	for i := range b.packets {
		p := &b.packets[i]
		t.sendPacket(b, &p.target, p.head[:], p.body)
	}
	_, _ = t.socket.SendBatch(b.batch) // it fails only after Close, when nobody waits any more
	b.reset()
	t.outboxes.put(b)
	out.buffers = nil
}

func (t *Transport) sendBundle(b *buffers, k *bundle) {
	to, limit := k.target, k.limit
	to.sent(k.log)
	if k.log == 0 {
		t.lanes.shared.Add(1)
	}
	if k.lane != nil {
		k.lane.sent(k.log)
		if k.log == 0 && !k.again && !to.to.IsStream() && k.messages.Len() >= streamFromBytes {
			if stream, ok := t.bundleStream(k.lane); ok {
				to.to = stream
			}
		}
	}
	if to.to.IsStream() {
		limit = keepBytes
	}
	for k.messages.Len() > 0 {
		head, body := k.messages.Next(wire.Header{Cluster: t.cluster, Incarnation: k.incarnation}, limit)
		t.sendPacket(b, &to, head, body)
	}
}

func (t *Transport) sendPacket(b *buffers, to *target, head, body []byte) {
	if t.cfg.Plug.IsPulled() {
		return
	}
	// Each node gets its own sealed copy. Send each large copy before making the next one, so that
	// the copy is still in the CPU cache and the buffer stays small.
	if b.batch.Len() == batchPackets || len(b.sealed) > 0 && len(b.sealed)+len(body) > keepBytes/2 {
		_, _ = t.socket.SendBatch(b.batch) // see Send
		b.sealed = b.sealed[:0]
	}
	if to.node != nil {
		head = t.cross(b, to, head, body)
	}
	if t.cfg.Credentials != nil {
		n := len(b.sealed)
		b.sealed = to.keys.Seal(b.sealed, head, body, to.to.IsStream(), time.Duration(t.Now()))
		head, body = nil, b.sealed[n:]
	}
	b.batch.AddParts(to.to, head, body)
}

func (m *Message) isLarge() bool { return cap(m.buf) > keepBytes }

// dropLarge frees the large messages that exceed a budget in bytes.
func (b *buffers) dropLarge(budget int) {
	if cap(b.sealed) > max(budget, keepBytes) {
		b.sealed = nil
	}
	for _, m := range b.messages[:cap(b.messages)] {
		if m != nil && m.isLarge() {
			if budget -= cap(m.buf); budget < 0 {
				*m = Message{}
			}
		}
	}
}

func (b *buffers) reset() {
	large := false
	for _, m := range b.messages {
		m.inUse, large = false, large || m.isLarge()
	}
	if large {
		b.dropLarge(keepLargeBytes)
	}
	for i := range b.bundles {
		b.bundles[i].messages.Reset(keepBytes)
	}
	clear(b.packets)
	clear(b.byTarget)
	b.messages, b.packets, b.bundles, b.bytes = b.messages[:0], b.packets[:0], b.bundles[:0], 0
	b.sealed = b.sealed[:0]
}

// outboxPool keeps buffers for reuse, without a lock. A sync.Pool would lose them in garbage
// collections, and appends would allocate again.
type outboxPool [64]atomic.Pointer[buffers]

func (p *outboxPool) get(socket *ring.Socket) *buffers {
	for i := range p {
		if b := p[i].Load(); b != nil && p[i].CompareAndSwap(b, nil) {
			b.idle = false
			return b
		}
	}
	return &buffers{batch: socket.NewBatch(batchPackets), byTarget: make(map[target]int)}
}

func (p *outboxPool) put(b *buffers) {
	for i := range p {
		if p[i].Load() == nil && p[i].CompareAndSwap(nil, b) {
			return
		}
	}
}

// trim frees the buffers that were not used since the last call, and all large messages.
func (p *outboxPool) trim() {
	for i := range p {
		if b := p[i].Swap(nil); b != nil && !b.idle {
			b.idle = true
			b.dropLarge(0)
			p[i].CompareAndSwap(nil, b)
		}
	}
}
