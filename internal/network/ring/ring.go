// Package ring provides a single-threaded network event loop. One thread receives datagrams, sends
// replies and waits for wake-ups or a deadline. The Go scheduler is not involved between receiving
// a datagram and replying to it. Each shard of a log node owns a Socket, and so does a client's
// receiver. The client's senders share the receiver's socket through SendBatch.
//
// Send queues a packet but does not transmit it. Flush, Wait and Recv transmit the queue. A typical
// loop is:
//
//	Recv()            never blocks
//	...               process the packets, make the changes durable, encode the replies
//	Send(...)         queues the replies
//	Wait(timeout)     sends them; skip it if more packets may be waiting
//
// Socket has two implementations with the same methods. The Linux one uses raw system calls on
// amd64 and arm64. The portable one (portable.go, portable_stream.go) uses package net on all other
// systems. Tests select the portable one on Linux with the build tag btrlog_portable. The rest of
// this comment describes the Linux implementation.
//
// # Alternatives
//
// An io_uring implementation was measured and was not faster (docs/ARCHITECTURE.md, "Event loop").
//
// Package net wakes a goroutine on any free thread. That takes two passes through the scheduler per
// datagram, measured at 15 to 60 µs. Package net also reads only one datagram per call and takes a
// lock to write.
//
// Package golang.org/x/sys/unix would add a dependency to every client for no gain. Even with that
// package, recvmmsg and sendmmsg would need raw calls. For everything else, package syscall is
// enough.
//
// # Invariants
//
//   - If a call can block, it tells the Go runtime that it is entering a system call, so that
//     garbage collection never waits for the network (RG1). The blocking calls are Wait, RecvWait,
//     and sends on a full buffer. Other calls do not tell the runtime, because telling it would
//     cost more than the call itself.
//   - Once Listen and NewBatch have returned, sending and receiving datagrams allocates no memory
//     (RG2).
//   - The socket may drop datagrams, and counts every drop in Stats (RG3).
package ring

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/btrlog/btrlog/internal/network/hostnet"
)

// Event reports why Wait returned. It is zero after a timeout.
type Event uint8

const (
	// Readable means that Recv will find packets.
	Readable Event = 1 << iota
	// Woken means that Wake was called.
	Woken
)

// ErrClosed is returned by calls on a closed Socket.
var ErrClosed = errors.New("ring: closed")

// Packet is one received datagram.
type Packet struct {
	From Addr
	// To is the local address, without a port, at which a datagram arrived. It is zero unless
	// Config.Destinations has an effect.
	To   Addr
	Data []byte
}

// Config configures a Socket. A zero field selects its default.
type Config struct {
	// Batch is the maximum number of datagrams per system call. The default is 64 and the maximum
	// is 1024.
	Batch int
	// MaxDatagram is the largest datagram accepted, in bytes. Larger ones are dropped and counted
	// as Truncated. The default and maximum is 65536.
	MaxDatagram int
	// SocketBytes is the requested size of the send buffer and of the receive buffer. The kernel
	// may grant less; Stats has the actual sizes. Default 4 MiB.
	SocketBytes int
	// StreamBytes bounds the memory that streams use for partly received packets. Default 64 MiB.
	StreamBytes int
	// BacklogBytes bounds the bytes queued for each stream while its kernel buffer is full. Default
	// 16 MiB.
	BacklogBytes int
	// Spin is how long Wait polls before it sleeps. Spinning occupies a CPU that the sender may
	// need, so it helps only if every loop has its own CPU. Zero disables spinning.
	Spin time.Duration
	// BusyPoll is how long a system call polls the network card if no datagram is waiting
	// (SO_BUSY_POLL). It is rounded to microseconds. It requires privileges and driver support, and
	// has no effect on loopback.
	BusyPoll time.Duration
	// Destinations makes a socket on a wildcard address set Packet.To, and honor the source given
	// to SendFrom and AddFrom. It has no effect on other addresses, or outside Linux.
	Destinations bool
	// Network, if not nil, replaces the host's. Only the portable implementation can use one.
	Network hostnet.Network
}

const (
	defaultBatch   = 64
	maxBatch       = 1024
	maxDatagram    = 64 << 10
	defaultSocket  = 4 << 20
	defaultStreams = 64 << 20
	maxSocketBytes = 1 << 30

	// MaxHead is the maximum length of a packet's head, in bytes. SendParts and Batch.AddParts
	// build a packet from a head and a body.
	MaxHead = 72

	// defaultMTU is the Ethernet MTU. PathMTU returns it if the system reports none.
	defaultMTU = 1500
)

// RecvWaitTime is how long RecvWait waits; the kernel may round it up by some milliseconds.
const RecvWaitTime = 2 * time.Millisecond

func (c *Config) fill() error {
	set := func(name string, v *int, def, limit int) error {
		if *v == 0 {
			*v = def
		}
		if *v < 1 || *v > limit {
			return fmt.Errorf("ring: %s is %d, want 1 to %d", name, *v, limit)
		}
		return nil
	}
	if err := set("Batch", &c.Batch, defaultBatch, maxBatch); err != nil {
		return err
	}
	if err := set("MaxDatagram", &c.MaxDatagram, maxDatagram, maxDatagram); err != nil {
		return err
	}
	if err := set("SocketBytes", &c.SocketBytes, defaultSocket, maxSocketBytes); err != nil {
		return err
	}
	if err := set("BacklogBytes", &c.BacklogBytes, defaultBacklog, maxSocketBytes); err != nil {
		return err
	}
	return set("StreamBytes", &c.StreamBytes, defaultStreams, maxSocketBytes)
}

// Stats holds a socket's counters since Listen.
type Stats struct {
	Received, ReceivedBytes uint64
	Truncated               uint64 // datagrams dropped for exceeding Config.MaxDatagram
	ReceiveErrors           uint64 // receive calls that failed with a transient error
	Sent, SentBytes         uint64
	SendDropped             uint64 // not sent because the socket's buffer stayed full
	SendFailed              uint64 // refused by the kernel: too large, no route, wrong address family
	LastSendError           error  // the cause of the latest failed send
	Wakes                   uint64 // wake-ups that reached the kernel
	// ReceiveCalls, SendCalls and PollCalls count system calls, including those of SendBatch.
	ReceiveCalls, SendCalls, PollCalls uint64
	Sleeps                             uint64 // waits in which the thread may have slept
	RecvBuffer, SendBuffer             int    // bytes granted by the kernel, including its overhead
}

// Addr is the address of a UDP socket. It is 24 bytes long, contains no pointers, and can be a map
// key. IPv4 addresses are stored in IPv6-mapped form. The zero Addr is invalid.
type Addr struct {
	ip    [16]byte
	scope uint32 // zone of a link-local IPv6 address
	port  uint16
}

var mapped = [12]byte{10: 0xff, 11: 0xff}

// AddrFrom converts a netip.AddrPort. It keeps the zone only if it is a numeric interface index.
func AddrFrom(a netip.AddrPort) Addr {
	out := Addr{ip: a.Addr().As16(), port: a.Port()}
	for _, c := range []byte(a.Addr().Zone()) {
		if c < '0' || c > '9' {
			out.scope = 0
			break
		}
		out.scope = out.scope*10 + uint32(c-'0')
	}
	return out
}

// AddrPort converts a to a netip.AddrPort, unmapping IPv4 addresses. It allocates if a has a zone.
func (a Addr) AddrPort() netip.AddrPort {
	ip := netip.AddrFrom16(a.ip).Unmap()
	if a.scope != 0 {
		var digits [10]byte
		i := len(digits)
		for n := a.scope; n > 0; n /= 10 {
			i--
			digits[i] = byte('0' + n%10)
		}
		ip = ip.WithZone(string(digits[i:]))
	}
	return netip.AddrPortFrom(ip, a.port)
}

// WithPort returns the same host with another port, such as a shard's wire.Header.ReplyTo.
func (a Addr) WithPort(port uint16) Addr {
	a.port = port
	return a
}

// Host returns the address without its port and zone, for comparing hosts.
func (a Addr) Host() Addr { return Addr{ip: a.ip} }

// Port returns the UDP port.
func (a Addr) Port() uint16 { return a.port }

// IsValid reports whether a is not the zero Addr.
func (a Addr) IsValid() bool { return a != Addr{} }

// Is4 reports whether a is an IPv4 address.
func (a Addr) Is4() bool { return [12]byte(a.ip[:12]) == mapped }

// Hash returns a hash of the address, for choosing a queue or a shard. The result is the same in
// every process.
func (a Addr) Hash() uint64 {
	h := binary.LittleEndian.Uint64(a.ip[:8]) ^ binary.LittleEndian.Uint64(a.ip[8:])*0x9e3779b97f4a7c15
	h ^= uint64(a.port)<<32 | uint64(a.scope)
	h *= 0xbf58476d1ce4e5b9
	return h ^ h>>29
}

func (a Addr) String() string {
	if !a.IsValid() {
		return "no address"
	}
	return a.AddrPort().String()
}

// Streams carry packets that are too large for a datagram. A stream is a TCP connection on which
// each packet is prefixed with its length (4 bytes, little-endian). TCP provides segmentation,
// retransmission and congestion control. To the socket's owner, a stream packet looks like a
// datagram from a special address. Replies to that address use the same stream.
//
//   - Sending never blocks (ST1). Data that the kernel cannot accept yet waits in memory, up to
//     Config.BacklogBytes. Further packets are dropped like datagrams (RG3).
//   - A packet's buffer grows as its bytes arrive (ST2). A socket holds at most Config.StreamBytes
//     of incomplete packets. One stream may exceed that limit, so that some packet can always be
//     completed.
//   - A stream is closed when it ends or delivers an invalid packet (ST3). Later packets for it are
//     silently lost, like datagrams to a dead host. Use Alive to detect this.

const (
	// streamStart is the size of a stream's first receive buffer, in bytes.
	streamStart = 16 << 10
	// defaultBacklog is the default of Config.BacklogBytes.
	defaultBacklog = 16 << 20
	// streamIdle is how long a stream may stall in the middle of a packet.
	streamIdle = 30 * time.Second
	// streamUnused is how long a stream may deliver nothing before Reap closes it.
	streamUnused = 5 * time.Minute
)

// streamScope marks addresses of streams. No network interface has this number.
const streamScope = ^uint32(0)

func streamAddr(id uint64) (a Addr) {
	binary.BigEndian.PutUint64(a.ip[8:], id)
	a.scope = streamScope
	return a
}

// IsStream reports whether the address is that of a stream, which has neither host nor port.
func (a Addr) IsStream() bool { return a.scope == streamScope }

func (a Addr) stream() uint64 { return binary.BigEndian.Uint64(a.ip[8:]) }

// SendFrom is like Send, with a source as for Batch.AddFrom.
func (s *Socket) SendFrom(from, to Addr, data []byte) {
	if !s.out.AddFrom(from, to, data) {
		_ = s.Flush() // the caller's own Flush reports ErrClosed
		s.out.AddFrom(from, to, data)
	}
}

var errDetached = errors.New("the stream has ended")

// Attach turns a TCP connection into a stream that accepts packets of up to maxBytes. It returns
// the address of the other end. The socket takes ownership of the connection, even on error. Any
// goroutine may call Attach.
func (s *Socket) Attach(c net.Conn, maxBytes int) (Addr, error) {
	a := s.Expect(maxBytes)
	if err := s.Connect(a, c); err != nil {
		s.Detach(a)
		return Addr{}, err
	}
	return a, nil
}
