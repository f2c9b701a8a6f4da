//go:build (amd64 || arm64) && !btrlog_portable

package ring

import (
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// sendTries and sendPauseNS let a full socket buffer block a sender for about a millisecond.
// Dropping is safe, because the protocol retransmits. Waiting longer would stall the whole shard.
const (
	sendTries   = 4
	sendPauseNS = 250_000
)

// Batch is a reusable queue of datagrams in the layout that sendmmsg needs. NewBatch creates it. It
// is not safe for concurrent use.
type Batch struct {
	v6    bool
	n     int
	hdrs  []mmsghdr
	iovs  []syscall.Iovec // two per datagram
	names []syscall.RawSockaddrInet6
	heads [][MaxHead]byte
	skip  uint64 // datagrams whose address this socket cannot express

	sources []control // nil unless Config.Destinations has an effect

	streams []streamed // packets for streams
}

// streamed is a packet for a stream.
type streamed struct {
	to   Addr
	head [MaxHead]byte
	n    int // bytes in head
	body []byte
}

// NewBatch returns a queue of at most n datagrams for SendBatch. It belongs to one goroutine at a
// time.
func (s *Socket) NewBatch(n int) *Batch {
	n = max(1, min(n, maxBatch))
	b := &Batch{
		v6:    s.v6,
		hdrs:  make([]mmsghdr, n),
		iovs:  make([]syscall.Iovec, 2*n),
		names: make([]syscall.RawSockaddrInet6, n),
		heads: make([][MaxHead]byte, n),
	}
	for i := range n {
		b.hdrs[i].hdr.Name = (*byte)(unsafe.Pointer(&b.names[i]))
	}
	if s.recvControl != nil {
		b.sources = make([]control, n)
	}
	return b
}

// Len returns the number of packets in the batch.
func (b *Batch) Len() int { return b.n + len(b.streams) }

func (b *Batch) empty() bool { return b.Len() == 0 && b.skip == 0 }

// Add adds a datagram and borrows the data slice until SendBatch. It returns false when the batch
// is full.
func (b *Batch) Add(to Addr, data []byte) bool { return b.AddParts(to, nil, data) }

// AddFrom is like Add, but the datagram leaves from the given Packet.To. If that is zero or cannot
// reach the peer, the system chooses the source.
func (b *Batch) AddFrom(from, to Addr, data []byte) bool {
	i := b.n
	ok := b.Add(to, data)
	if b.sources != nil && b.n > i && from.canReach(to) {
		setControl(&b.hdrs[i].hdr, b.sources[i].setSource(from, b.v6))
	}
	return ok
}

// AddParts adds a datagram made of head and body, so that one body can go to many nodes with
// different headers. It copies head and borrows body until SendBatch. It panics if head is longer
// than MaxHead.
func (b *Batch) AddParts(to Addr, head, body []byte) bool {
	if len(head) > MaxHead {
		panic("ring: head of a datagram longer than MaxHead")
	}
	if b.Len() == len(b.hdrs) {
		return false
	}
	if to.IsStream() {
		b.streams = append(b.streams, streamed{to: to, n: len(head), body: body})
		copy(b.streams[len(b.streams)-1].head[:], head)
		return true
	}
	i := b.n
	h := &b.hdrs[i].hdr
	length, ok := putName(&b.names[i], to, b.v6)
	if !ok {
		b.skip++
		return true
	}
	h.Namelen = length
	iov := b.iovs[2*i : 2*i+2]
	h.Iov, h.Iovlen = &iov[0], 0
	if len(head) > 0 {
		copy(b.heads[i][:], head)
		iov[0].Base, iov[0].Len = &b.heads[i][0], uint64(len(head))
		h.Iovlen++
	}
	if len(body) > 0 {
		iov[h.Iovlen].Base, iov[h.Iovlen].Len = unsafe.SliceData(body), uint64(len(body))
		h.Iovlen++
	}
	b.n++
	return true
}

// reset empties the batch and lets go of the caller's memory.
func (b *Batch) reset() {
	clear(b.iovs[:2*b.n])
	for i := range min(b.n, len(b.sources)) {
		setControl(&b.hdrs[i].hdr, nil)
	}
	clear(b.streams)
	b.n, b.skip, b.streams = 0, 0, b.streams[:0]
}

// Send queues a datagram. It borrows the data slice until the next Flush, Wait or Recv sends the
// datagram. If the queue is full, Send flushes it.
func (s *Socket) Send(to Addr, data []byte) { s.SendParts(to, nil, data) }

// SendParts is like Send for a datagram made of head and body. It borrows body and copies head,
// which must not exceed MaxHead bytes.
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
func (s *Socket) SendBatch(b *Batch) (int, error) {
	if b.empty() {
		return 0, nil
	}
	defer b.reset()
	if !s.enter() {
		return 0, ErrClosed
	}
	defer s.leave()
	if b.skip > 0 {
		s.fail(b.skip, syscall.EAFNOSUPPORT)
	}
	var sent int
	var bytes uint64
	for i, tries := 0, 0; i < b.n; {
		s.sendCalls.Add(1)
		n, _, e := syscall.RawSyscall6(unix.SYS_SENDMMSG, uintptr(s.fd), uintptr(unsafe.Pointer(&b.hdrs[i])),
			uintptr(b.n-i), syscall.MSG_DONTWAIT, 0, 0)
		switch e {
		case 0:
			for j := range int(n) {
				bytes += uint64(b.hdrs[i+j].n)
			}
			i, sent, tries = i+int(n), sent+int(n), 0
		case syscall.EINTR:
		case syscall.EAGAIN, syscall.ENOBUFS:
			if tries++; tries > sendTries {
				s.sendDropped.Add(uint64(b.n - i))
				i = b.n
			} else {
				s.waitWritable()
			}
		case syscall.ECONNREFUSED:
			// The error belongs to an earlier datagram, but it prevented the current datagram from
			// being sent. Limit the retries, because a peer can trigger this error at will.
			if tries++; tries > sendTries {
				s.fail(1, e)
				i, tries = i+1, 0
			}
		default:
			s.fail(1, e)
			i, tries = i+1, 0
		}
	}
	for i := range b.streams {
		m := &b.streams[i]
		if s.sendOn(m.to, m.head[:m.n], m.body) {
			sent++
			bytes += uint64(m.n + len(m.body))
		} else {
			s.sendDropped.Add(1)
		}
	}
	s.sent.Add(uint64(sent))
	s.sentBytes.Add(bytes)
	return sent, nil
}

func (s *Socket) fail(n uint64, e syscall.Errno) {
	s.sendFailed.Add(n)
	s.sendErrno.Store(uint32(e))
}

// waitWritable waits up to sendPauseNS for space in the socket's buffer.
func (s *Socket) waitWritable() {
	p := unix.PollFd{Fd: int32(s.fd), Events: unix.POLLOUT}
	ts := syscall.NsecToTimespec(sendPauseNS)
	syscall.Syscall6(syscall.SYS_PPOLL, uintptr(unsafe.Pointer(&p)), 1, uintptr(unsafe.Pointer(&ts)), 0, 0, 0)
}
