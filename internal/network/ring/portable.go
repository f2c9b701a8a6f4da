//go:build !linux || !(amd64 || arm64) || btrlog_portable

package ring

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/network/hostnet"
)

// Socket is an event loop over one UDP socket, built on package net. It is used everywhere except
// on linux/amd64 and linux/arm64. It is slower than the Linux implementation, because each datagram
// needs a goroutine handoff and its own system call.
//
// One goroutine reads datagrams, and each stream has its own reading goroutine. These goroutines
// pass packets to the owner through a channel. While the channel is full, packets wait in the
// kernel, which drops datagrams once its buffer is full.
//
// One goroutine at a time owns the socket. Other goroutines may call only Wake, NewBatch,
// SendBatch, Attach, Detach, Alive, Stats, LocalAddr and Close. Config.Spin and Config.BusyPoll
// have no effect.
type Socket struct {
	conn  hostnet.PacketConn
	local Addr
	size  int // the buffer size that the system granted

	destinations *net.UDPConn // conn, if Config.Destinations has an effect

	arrived chan arrival  // from the readers to the owner
	free    chan []byte   // memory for datagrams
	wake    chan struct{} // holds a value from a Wake until the owner has seen it
	done    chan struct{} // closed by Close
	readers sync.WaitGroup
	streams streams

	// Only the owner uses these fields.
	taken   []arrival // returned by the last Recv
	ahead   []arrival // received by Wait, for the next Recv
	packets []Packet
	timer   *time.Timer
	out     *Batch

	received, receivedBytes, truncated, recvErrors  atomic.Uint64
	sent, sentBytes, sendDropped, sendFailed, wakes atomic.Uint64
	sendError                                       atomic.Pointer[error]
	recvCalls, sendCalls, polls, sleeps             atomic.Uint64
}

// arrival is a received packet, with the memory to release once the owner is done with it.
type arrival struct {
	Packet
	datagram []byte       // returns to Socket.free
	large    *reservation // counted by Socket.streams
}

const (
	// sendTries and sendPause bound how long a full socket buffer may block a sender. Dropping is
	// safe, because the protocol retransmits. One try is not enough, because a descheduled sender
	// can miss its deadline before it has sent anything.
	sendTries = 4
	sendPause = 5 * time.Millisecond
	// errorPause follows a failed receive, so that a persistent error does not keep a CPU busy.
	errorPause = time.Millisecond
)

// Listen binds a UDP socket to addr. Port zero selects a free port. The address :: accepts both
// IPv4 and IPv6.
func Listen(addr netip.AddrPort, cfg Config) (*Socket, error) {
	if err := cfg.fill(); err != nil {
		return nil, err
	}
	if cfg.Network != nil {
		conn, err := cfg.Network.ListenPacket(addr)
		if err != nil {
			return nil, fmt.Errorf("ring: listen on %v: %w", addr, err)
		}
		cfg.MaxDatagram = min(cfg.MaxDatagram, cfg.Network.MTU())
		return newSocket(conn, nil, cfg), nil
	}
	network := "udp4"
	if addr.Addr().Is6() && !addr.Addr().Is4In6() {
		network = "udp6"
		if addr.Addr().IsUnspecified() {
			network = "udp"
		}
	}
	conn, err := net.ListenUDP(network, net.UDPAddrFromAddrPort(addr))
	if err != nil {
		return nil, fmt.Errorf("ring: listen on %v: %w", addr, err)
	}
	var destinations *net.UDPConn
	if cfg.Destinations && addr.Addr().Unmap().IsUnspecified() {
		if err := askForDestinations(conn); err != nil {
			return nil, errors.Join(fmt.Errorf("ring: listen on %v: %w", addr, err), conn.Close())
		}
		destinations = conn
	}
	cfg.SocketBytes = buffers(conn, cfg.SocketBytes)
	return newSocket(conn, destinations, cfg), nil
}

func newSocket(conn hostnet.PacketConn, destinations *net.UDPConn, cfg Config) *Socket {
	n := cfg.Batch
	local := numbered(conn.LocalAddr().(*net.UDPAddr).AddrPort(), map[string]string{})
	s := &Socket{
		conn:    conn,
		local:   AddrFrom(local),
		size:    cfg.SocketBytes,
		arrived: make(chan arrival, n),
		free:    make(chan []byte, n),
		wake:    make(chan struct{}, 1),
		done:    make(chan struct{}),
		packets: make([]Packet, 0, n),
		timer:   time.NewTimer(0),
		out:     newBatch(n),
	}
	s.destinations = destinations
	s.streams.init(cfg.StreamBytes, cfg.BacklogBytes)
	size := cfg.MaxDatagram + 1 // the extra byte reveals an oversized datagram
	memory := make([]byte, n*size)
	for i := range n {
		s.free <- memory[i*size : (i+1)*size : (i+1)*size]
	}
	s.readers.Go(s.readDatagrams)
	return s
}

func askForDestinations(conn *net.UDPConn) error {
	raw, err := conn.SyscallConn()
	if err != nil {
		return err
	}
	v6 := conn.LocalAddr().(*net.UDPAddr).IP.To4() == nil
	closed := raw.Control(func(fd uintptr) { err = reportDestinations(fd, v6) })
	return errors.Join(closed, err)
}

// buffers sets the size of the socket's buffers, halving it until the system accepts it. It returns
// the final size.
func buffers(conn *net.UDPConn, size int) int {
	for ; size > 64<<10; size /= 2 {
		if errors.Join(conn.SetReadBuffer(size), conn.SetWriteBuffer(size)) == nil {
			break
		}
	}
	return size
}

func (s *Socket) isClosed() bool {
	select {
	case <-s.done:
		return true
	default:
		return false
	}
}

// LocalAddr returns the bound address.
func (s *Socket) LocalAddr() Addr { return s.local }

// readDatagrams hands datagrams to the owner until Close.
func (s *Socket) readDatagrams() {
	zones := map[string]string{}
	var to control
	for {
		var memory []byte
		select {
		case memory = <-s.free:
		case <-s.done:
			return
		}
		var n, controlBytes int
		var from netip.AddrPort
		var err error
		if s.destinations != nil {
			n, controlBytes, _, from, err = s.destinations.ReadMsgUDPAddrPort(memory, to.bytes())
		} else {
			n, from, err = s.conn.ReadFromUDPAddrPort(memory)
		}
		s.recvCalls.Add(1)
		switch {
		case err != nil:
			s.recvErrors.Add(1)
			s.free <- memory
			select {
			case <-time.After(errorPause):
			case <-s.done:
				return
			}
			continue
		case n == len(memory):
			s.truncated.Add(1)
			s.free <- memory
			continue
		}
		p := Packet{From: AddrFrom(numbered(from, zones)), To: to.destination(controlBytes), Data: memory[:n:n]}
		if !s.deliver(arrival{Packet: p, datagram: memory}) {
			return
		}
	}
}

// numbered replaces the zone name from package net with the interface number that AddrFrom needs.
// The zones argument caches the lookups.
func numbered(a netip.AddrPort, zones map[string]string) netip.AddrPort {
	name := a.Addr().Zone()
	if name == "" {
		return a
	}
	number, ok := zones[name]
	if !ok {
		number = name
		if i, err := net.InterfaceByName(name); err == nil {
			number = strconv.Itoa(i.Index)
		}
		zones[name] = number
	}
	return netip.AddrPortFrom(a.Addr().WithZone(number), a.Port())
}

// deliver hands a packet to the owner. It returns false after Close.
func (s *Socket) deliver(a arrival) bool {
	s.received.Add(1)
	s.receivedBytes.Add(uint64(len(a.Data)))
	select {
	case s.arrived <- a:
		return true
	case <-s.done:
		return false
	}
}

// Doze is the same as Wait here, because both wait through Go's own poller.
func (s *Socket) Doze(timeout time.Duration) (Event, error) { return s.Wait(timeout) }

// Wait sends the queued packets, then blocks until a packet arrives, Wake is called, or the timeout
// expires. A timeout of zero or less polls without blocking. Wait may return early with no event.
// It returns ErrClosed after Close.
func (s *Socket) Wait(timeout time.Duration) (Event, error) {
	if s.isClosed() {
		return 0, ErrClosed
	}
	_ = s.Flush() // ErrClosed is reported below
	s.polls.Add(1)
	ev := s.events()
	if ev != 0 || timeout <= 0 {
		return ev, nil
	}
	s.sleeps.Add(1)
	s.timer.Reset(timeout)
	defer s.timer.Stop()
	select {
	case a := <-s.arrived:
		s.ahead = append(s.ahead, a)
		return Readable, nil
	case <-s.wake:
		return Woken, nil
	case <-s.timer.C:
		return 0, nil
	case <-s.done:
		return 0, ErrClosed
	}
}

// events returns the pending events without blocking.
func (s *Socket) events() (ev Event) {
	select {
	case <-s.wake:
		ev = Woken
	default:
	}
	if len(s.ahead) > 0 {
		return ev | Readable
	}
	select {
	case a := <-s.arrived:
		s.ahead = append(s.ahead, a)
		ev |= Readable
	default:
	}
	return ev
}

// WakeFD returns -1, because this implementation has no event counter.
func (s *Socket) WakeFD() int { return -1 }

// Wake makes the current or the next Wait return. Any goroutine may call it, and repeated calls are
// coalesced. Memory writes made before Wake are visible to the owner once that Wait has returned.
func (s *Socket) Wake() {
	select {
	case s.wake <- struct{}{}:
		s.wakes.Add(1)
	default:
	}
}

// Recv sends the queued packets and returns up to Config.Batch received packets, without blocking.
// The packets and their Data are valid until the next Recv or RecvWait. After a full batch, more
// packets may be waiting.
func (s *Socket) Recv() ([]Packet, error) {
	if s.isClosed() {
		return nil, ErrClosed
	}
	_ = s.Flush() // ErrClosed only, which the next call returns
	s.release()
	s.taken, s.ahead = append(s.taken, s.ahead...), s.ahead[:0]
	s.packets = s.packets[:0]
	for more := true; more && len(s.taken) < cap(s.packets); {
		select {
		case a := <-s.arrived:
			s.taken = append(s.taken, a)
		default:
			more = false
		}
	}
	for i := range s.taken {
		s.packets = append(s.packets, s.taken[i].Packet)
	}
	return s.packets, nil
}

// RecvWait combines Wait and Recv for an owner that expects packets soon. It waits up to about
// RecvWaitTime. Wake does not interrupt it.
func (s *Socket) RecvWait() ([]Packet, error) {
	_ = s.Flush() // Recv reports ErrClosed
	if len(s.ahead) == 0 {
		s.timer.Reset(RecvWaitTime)
		select {
		case a := <-s.arrived:
			s.ahead = append(s.ahead, a)
		case <-s.timer.C:
		case <-s.done:
		}
		s.timer.Stop()
	}
	return s.Recv()
}

// release frees the memory of the packets that the last Recv returned.
func (s *Socket) release() {
	for i := range s.taken {
		if a := &s.taken[i]; a.datagram != nil {
			s.free <- a.datagram // never blocks: the channel has space for every buffer
		} else {
			s.streams.release(a.large)
		}
	}
	clear(s.taken)
	s.taken = s.taken[:0]
}

// Stats returns the counters since Listen. Any goroutine may call it.
func (s *Socket) Stats() Stats {
	st := Stats{
		Received:      s.received.Load(),
		ReceivedBytes: s.receivedBytes.Load(),
		Truncated:     s.truncated.Load(),
		ReceiveErrors: s.recvErrors.Load(),
		Sent:          s.sent.Load(),
		SentBytes:     s.sentBytes.Load(),
		SendDropped:   s.sendDropped.Load(),
		SendFailed:    s.sendFailed.Load(),
		ReceiveCalls:  s.recvCalls.Load(),
		SendCalls:     s.sendCalls.Load(),
		PollCalls:     s.polls.Load(),
		Sleeps:        s.sleeps.Load(),
		Wakes:         s.wakes.Load(),
		RecvBuffer:    s.size,
		SendBuffer:    s.size,
	}
	if e := s.sendError.Load(); e != nil {
		st.LastSendError = *e
	}
	return st
}

// Close interrupts Wait and closes the socket and its streams. Any goroutine may call it. Later
// calls return ErrClosed.
func (s *Socket) Close() error {
	if !s.streams.close(s.done) {
		return ErrClosed
	}
	_ = s.conn.Close() // closing a socket cannot lose data
	s.readers.Wait()
	return nil
}

// Batch is a reusable queue of packets, created by NewBatch. It is not safe for concurrent use.
type Batch struct {
	queue  []queued
	packet []byte // scratch space for joining a head and a body
	source control
}

// queued is a packet in a Batch.
type queued struct {
	from Addr
	to   Addr
	head [MaxHead]byte
	n    int // bytes in head
	body []byte
}

// NewBatch returns a queue of at most n packets for SendBatch. It belongs to one goroutine at a
// time.
func (s *Socket) NewBatch(n int) *Batch { return newBatch(max(1, min(n, maxBatch))) }

func newBatch(n int) *Batch { return &Batch{queue: make([]queued, 0, n)} }

// Len returns the number of packets in the batch.
func (b *Batch) Len() int { return len(b.queue) }

// Add adds a packet and borrows the data slice until SendBatch. It returns false when the batch is
// full.
func (b *Batch) Add(to Addr, data []byte) bool { return b.AddParts(to, nil, data) }

// AddFrom is like Add, but the datagram leaves from the given Packet.To. If that is zero or cannot
// reach the peer, the system chooses the source.
func (b *Batch) AddFrom(from, to Addr, data []byte) bool {
	ok := b.Add(to, data)
	if ok {
		b.queue[len(b.queue)-1].from = from
	}
	return ok
}

// AddParts adds a packet made of head and body, so that one body can go to many nodes with
// different headers. It copies head and borrows body until SendBatch. It panics if head is longer
// than MaxHead.
func (b *Batch) AddParts(to Addr, head, body []byte) bool {
	if len(head) > MaxHead {
		panic("ring: head of a datagram longer than MaxHead")
	}
	if len(b.queue) == cap(b.queue) {
		return false
	}
	b.queue = append(b.queue, queued{to: to, n: len(head), body: body})
	copy(b.queue[len(b.queue)-1].head[:], head)
	return true
}

// Send queues a packet. It borrows the data slice until the next Flush, Wait or Recv sends the
// packet. If the queue is full, Send flushes it.
func (s *Socket) Send(to Addr, data []byte) { s.SendParts(to, nil, data) }

// SendParts is like Send for a packet made of head and body. It borrows body and copies head, which
// must not exceed MaxHead bytes.
func (s *Socket) SendParts(to Addr, head, body []byte) {
	if !s.out.AddParts(to, head, body) {
		_ = s.Flush() // the caller's own Flush reports ErrClosed
		s.out.AddParts(to, head, body)
	}
}

// Flush sends the queued packets. It drops and counts those that cannot be sent, so the only
// possible error is ErrClosed.
func (s *Socket) Flush() error {
	_, err := s.SendBatch(s.out)
	return err
}

// SendBatch sends the packets in b, empties b, and returns the number sent. Goroutines may call it
// concurrently with separate batches. The only possible error is ErrClosed.
func (s *Socket) SendBatch(b *Batch) (sent int, err error) {
	if len(b.queue) == 0 {
		return 0, nil
	}
	defer func() {
		clear(b.queue) // lets go of the caller's memory
		b.queue = b.queue[:0]
	}()
	if s.conn.SetWriteDeadline(time.Now().Add(sendPause)) != nil || s.isClosed() {
		return 0, ErrClosed
	}
	for i, tries := 0, 0; i < len(b.queue); {
		m := &b.queue[i]
		err := s.send(b, m)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			if tries++; tries > sendTries {
				s.sendDropped.Add(uint64(len(b.queue) - i))
				break
			}
			_ = s.conn.SetWriteDeadline(time.Now().Add(sendPause)) // it fails after Close, as the next try does
			continue
		}
		i, tries = i+1, 0
		switch {
		case err == nil:
			sent++
			s.sent.Add(1)
			s.sentBytes.Add(uint64(m.n + len(m.body)))
		case errors.Is(err, errStreamLost):
			s.sendDropped.Add(1)
		default:
			s.sendFailed.Add(1)
			reason := err // a copy, so that err does not escape to the heap
			s.sendError.Store(&reason)
		}
	}
	return sent, nil
}

func (s *Socket) send(b *Batch, m *queued) error {
	if m.to.IsStream() {
		return s.streams.send(m.to, m.head[:m.n], m.body)
	}
	data := m.body
	if m.n > 0 {
		b.packet = append(append(b.packet[:0], m.head[:m.n]...), m.body...)
		data = b.packet
	}
	s.sendCalls.Add(1)
	if s.destinations != nil && m.from.canReach(m.to) {
		source := b.source.setSource(m.from, !s.local.Is4())
		_, _, err := s.destinations.WriteMsgUDPAddrPort(data, source, m.to.AddrPort())
		return err
	}
	_, err := s.conn.WriteToUDPAddrPort(data, m.to.AddrPort())
	return err
}

// PathMTU returns the MTU of the interface that leads to addr. The rest of the path may have a
// smaller MTU.
func PathMTU(addr netip.AddrPort) int {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(addr)) // sends nothing
	if err != nil {
		return defaultMTU
	}
	defer conn.Close()
	if mtu := InterfaceMTU(conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr()); mtu >= 576 {
		return mtu
	}
	return defaultMTU
}
