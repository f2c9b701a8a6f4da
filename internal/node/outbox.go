package node

import (
	"errors"
	"time"

	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

// ringBatch is how many datagrams one system call receives or sends.
const ringBatch = 64

// outbox buffers and sends the replies of a batch. It packs the acks for each peer into as few
// datagrams as possible.
type outbox struct {
	socket  *ring.Socket
	cluster wire.ClusterID
	port    uint16
	mtu     int
	shard   int
	now     time.Duration // when the turn began

	published uint16 // tells peers which shard to send to next

	sockets map[uint16]*ring.Socket // of all shards, by port
	detour  *ring.Batch             // for a reply through another shard's socket

	// last is the packet that got the latest ack, as an index in packets plus one. The map has the
	// unfinished packets of the other peers, so a batch with one peer never hashes an address.
	last    int
	open    map[remote]int
	packets []packet
	used    int
	unsent  uint64 // replies that did not fit in a datagram
	err     error  // from an early flush; the next call to queue returns it
}

type packet struct {
	w      wire.Writer
	to     remote
	buf    []byte // its memory, kept from batch to batch
	raw    bool   // buf is the packet
	shared []byte // if not nil, the packet, which other peers get too
	sealed []byte
}

// limit returns the largest packet for a peer, in bytes. Loopback packets can be large, because no
// network fragments them.
func (o *outbox) limit(to ring.Addr) int {
	if to.IsStream() {
		return wire.MaxFrameBytes
	}
	mtu := o.mtu
	if to.AddrPort().Addr().IsLoopback() {
		mtu = 65536
	}
	return wire.DatagramLimit(mtu, !to.Is4())
}

// maxPackets bounds the datagrams buffered between flushes, and thus the memory for replies. An
// early flush is safe, because replies are added only after their commit.
const maxPackets = 256

func (o *outbox) next(to remote) *packet {
	if o.used >= maxPackets {
		o.err = errors.Join(o.err, o.queue(), o.socket.Flush())
	}
	if o.used == len(o.packets) {
		o.packets = append(o.packets, packet{buf: make([]byte, 0, 2048)})
	}
	k := &o.packets[o.used]
	o.used++
	k.to, k.raw = to, false
	return k
}

func (o *outbox) start(to remote, limit int) *packet {
	k := o.next(to)
	k.w.Reset(k.buf, limit, o.cluster, o.published)
	return k
}

// ack adds one acknowledgement. It copies its argument.
func (o *outbox) ack(to remote, a *protocol.Ack) {
	if o.last != 0 && o.packets[o.last-1].to != to {
		o.open[o.packets[o.last-1].to] = o.last
		o.last = o.open[to]
	}
	if o.last != 0 && o.packets[o.last-1].w.Ack(a) == nil {
		return
	}
	limit := o.limit(to.to)
	if !to.to.IsStream() {
		// Keep datagrams with acks small. On a network path that drops large datagrams, the acks of
		// every retransmission would be lost too.
		limit = min(limit, wire.SafeDatagramBytes)
	}
	k := o.start(to, limit)
	o.last = o.used
	if k.w.Ack(a) != nil {
		o.unsent++
	}
}

// message adds a datagram with one message, which must fit (fillDatagram).
func (o *outbox) message(to remote, m protocol.Reply) {
	if o.start(to, o.limit(to.to)).w.Message(m) != nil {
		o.used--
		o.unsent++
	}
}

// reply adds a reply of any kind that carries no records.
func (o *outbox) reply(to remote, m protocol.Reply) {
	if a, ok := m.(*protocol.Ack); ok {
		o.ack(to, a)
	} else {
		o.message(to, m)
	}
}

// raw adds a datagram that is already encoded.
func (o *outbox) raw(to remote, data []byte) {
	k := o.next(to)
	k.buf, k.raw = append(k.buf[:0], data...), true
}

// encode returns a packet with one message for a stream, or nil if it does not fit.
func (o *outbox) encode(m protocol.Reply) []byte {
	frame, err := wire.AppendFrame(nil, o.cluster, o.published, m)
	if err != nil {
		o.unsent++
		return nil
	}
	return frame[4:] // the stream adds the length itself
}

// shared adds a result of encode without copying it.
func (o *outbox) shared(to remote, packet []byte) {
	if packet != nil {
		k := o.next(to)
		k.shared, k.raw = packet, true
	}
}

// socketOf returns the socket at which a peer's request has arrived.
func (o *outbox) socketOf(to remote) *ring.Socket {
	if port := to.asked.Port(); port != 0 && port != o.port {
		return o.sockets[port]
	}
	return o.socket
}

// queue passes all packets to the socket, which sends them during the next Wait or Recv. Their
// memory remains in use until then.
func (o *outbox) queue() error {
	if o.used == 0 || o.err != nil {
		return o.err
	}
	for i := range o.packets[:o.used] {
		k := &o.packets[i]
		if !k.raw {
			if k.w.Empty() {
				continue
			}
			k.buf = k.w.Finish()
		}
		data := k.buf
		if k.shared != nil {
			data, k.shared = k.shared, nil
		}
		if by := k.to.by; by != nil {
			k.sealed = by.channels[o.shard].Seal(k.sealed[:0], nil, data, k.to.to.IsStream(), o.now)
			data = k.sealed
		}
		if socket := o.socketOf(k.to); socket == o.socket {
			o.socket.SendFrom(k.to.asked, k.to.to, data)
		} else {
			if k.raw {
				_ = o.socket.Flush() // acks must not wait for pushes; the next Wait reports an error
			}
			o.detour.AddFrom(k.to.asked, k.to.to, data)
			_, _ = socket.SendBatch(o.detour) // it fails only while the node stops
		}
	}
	if len(o.open) > 0 {
		clear(o.open)
	}
	o.used, o.last = 0, 0
	return nil
}
