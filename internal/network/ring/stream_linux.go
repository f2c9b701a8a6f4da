//go:build (amd64 || arm64) && !btrlog_portable

package ring

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/btrlog/btrlog/internal/network/lifesign"
)

const (
	// streamBufferBytes is the size in bytes to which a busy stream's receive buffer grows. Only a
	// larger packet makes the buffer grow further.
	streamBufferBytes = 256 << 10
	// keepBuffers is how many receive buffers wait for the next stream that has data.
	keepBuffers = 16
	// longCopy is the number of bytes that the kernel copies in a few tens of microseconds.
	longCopy = 64 << 10
	// streamTurn bounds the bytes that one Recv reads from one stream, so that a fast stream does
	// not hold up the others.
	streamTurn = 512 << 10
	// streamReplyWait is how long RecvWait keeps watching streams after a packet was sent on one.
	streamReplyWait = 100 * time.Millisecond
	// streamPoll is the number of RecvWait calls after which idle streams are polled.
	streamPoll = 16
	// leastRTO is the least time that TCP waits beyond the round trip before a timeout.
	// The default of 200 ms suits the Internet, but stalls a log for hundreds of round trips. The
	// kernel rejects a value below two ticks. It rounds up, and a tick has 1 to 10 ms.
	leastRTO = 8 * time.Millisecond
	// coarseRTO replaces leastRTO if a tick has 10 ms.
	coarseRTO = 20 * time.Millisecond

	tcpRTOMinUS = 45 // TCP_RTO_MIN_US

	// One epoll instance watches all descriptors, so one system call finds those that are ready.
	// These event ids are above those of all streams.
	datagramID, wakeID uint64 = 1 << 63, 1<<63 + 1
)

// stream is one connection.
type stream struct {
	fd       int // -1 until Connect
	addr     Addr
	maxBytes int // largest packet accepted

	// Only the owner uses these fields.
	in       []byte
	n        int           // bytes buffered
	start    int           // offset of the first packet not yet returned
	paused   bool          // see Pause
	full     bool          // the last Recv stopped because the buffer was full
	progress time.Duration // the uptime when the last byte came, or else when the stream was attached

	mu     sync.Mutex // guards sending
	out    backlog    // empty if the kernel has accepted all bytes
	closed bool
	dead   atomic.Bool
}

// streams holds the streams of a socket.
type streams struct {
	epfd   int
	count  atomic.Int32
	ready  int  // events that Wait has left for Recv
	quiet  int  // Recv calls since the streams were last polled
	polled bool // Wait has polled the streams since the last Recv

	mu   sync.RWMutex
	byID map[uint64]*stream
	next uint64

	sent atomic.Bool   // a stream has sent something since the last call of busy
	used time.Duration // the uptime at which busy last noticed that

	events   [64]syscall.EpollEvent
	partial  []*stream // streams read by the last Recv, which need compacting
	spares   [][]byte  // buffers that no stream needs now; they do not count as held
	held     int       // bytes of buffers beyond streamStart
	beyond   *stream   // the stream that may exceed maxBytes (ST2)
	maxBytes int       // Config.StreamBytes
	backlog  int       // Config.BacklogBytes
}

func (t *streams) open(datagrams, wake int) error {
	fd, err := syscall.EpollCreate1(syscall.EPOLL_CLOEXEC)
	if err != nil {
		return os.NewSyscallError("epoll_create1", err)
	}
	t.epfd, t.byID = fd, make(map[uint64]*stream)
	for id, watched := range map[uint64]int{datagramID: datagrams, wakeID: wake} {
		e := newEvent(id)
		if err := syscall.EpollCtl(fd, syscall.EPOLL_CTL_ADD, watched, &e); err != nil {
			return os.NewSyscallError("epoll_ctl", err)
		}
	}
	return nil
}

func newEvent(id uint64) syscall.EpollEvent {
	const events = unix.EPOLLIN | unix.EPOLLRDHUP
	return syscall.EpollEvent{Events: events, Fd: int32(uint32(id)), Pad: int32(uint32(id >> 32))}
}

func eventID(e *syscall.EpollEvent) uint64 { return uint64(uint32(e.Fd)) | uint64(uint32(e.Pad))<<32 }

// poll fills t.events. Events are level-triggered, so an event that is ignored comes again.
func (t *streams) poll(timeout time.Duration) (int, syscall.Errno) {
	call, milliseconds := syscall.RawSyscall6, max(0, timeout.Milliseconds())
	if milliseconds > 0 {
		call = syscall.Syscall6
	}
	n, _, e := call(syscall.SYS_EPOLL_PWAIT, uintptr(t.epfd), uintptr(unsafe.Pointer(&t.events)),
		uintptr(len(t.events)), uintptr(milliseconds), 0, 0)
	if e != 0 {
		return 0, e
	}
	return int(n), 0
}

// Expect returns a stream that has no connection yet, and accepts packets of up to maxBytes. What
// is sent on it waits for Connect. Any goroutine may call Expect.
func (s *Socket) Expect(maxBytes int) Addr {
	t := &s.streams
	if !s.enter() {
		return streamAddr(0) // no stream has this address
	}
	defer s.leave()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.next++
	t.byID[t.next] = &stream{fd: -1, addr: streamAddr(t.next), maxBytes: maxBytes, progress: uptime()}
	t.count.Add(1)
	return streamAddr(t.next)
}

// Connect gives a stream of Expect its TCP connection. The socket takes ownership of the
// connection, even on error. Any goroutine may call Connect.
func (s *Socket) Connect(a Addr, c net.Conn) error {
	fd, err := descriptor(c)
	_ = c.Close() // the other end does not notice: fd keeps the connection open
	if err != nil {
		return fmt.Errorf("ring: attach a stream: %w", err)
	}
	if err := s.connect(a, fd); err != nil {
		_ = syscall.Close(fd) // nothing was sent on it
		return fmt.Errorf("ring: attach a stream: %w", err)
	}
	return nil
}

// descriptor duplicates a connection's file descriptor.
func descriptor(c net.Conn) (fd int, err error) {
	s, ok := c.(syscall.Conn)
	if !ok {
		return 0, fmt.Errorf("a %T has no descriptor", c)
	}
	raw, err := s.SyscallConn()
	if err != nil {
		return 0, err
	}
	var dup error
	err = raw.Control(func(p uintptr) {
		n, _, e := syscall.Syscall(syscall.SYS_FCNTL, p, syscall.F_DUPFD_CLOEXEC, 0)
		if fd = int(n); e != 0 {
			dup = e
		}
	})
	return fd, errors.Join(err, dup)
}

// connect gives a stream a connected TCP socket.
func (s *Socket) connect(a Addr, fd int) error {
	if !s.enter() {
		return ErrClosed
	}
	defer s.leave()
	if err := syscall.SetNonblock(fd, true); err != nil {
		return os.NewSyscallError("fcntl", err)
	}
	if err := syscall.SetsockoptInt(fd, syscall.IPPROTO_TCP, syscall.TCP_NODELAY, 1); err != nil {
		return os.NewSyscallError("setsockopt", err)
	}
	// Only the kernel sees whether the bytes that it has taken still move. Without the option, the
	// stream still works.
	_ = syscall.SetsockoptInt(fd, syscall.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(lifesign.Patience.Milliseconds()))
	// Kernels before Linux 6.15 reject this option, and keep their default.
	for _, rto := range []time.Duration{leastRTO, coarseRTO} {
		if syscall.SetsockoptInt(fd, syscall.IPPROTO_TCP, tcpRTOMinUS, int(rto.Microseconds())) == nil {
			break
		}
	}
	t := &s.streams
	t.mu.Lock()
	defer t.mu.Unlock()
	st := t.byID[a.stream()]
	if st == nil {
		return errDetached
	}
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.dead.Load() {
		return errDetached
	}
	st.fd = fd
	if err := t.watch(syscall.EPOLL_CTL_ADD, st, st.out.bytes > 0); err != nil {
		st.fd = -1
		return os.NewSyscallError("epoll_ctl", err)
	}
	return nil
}

// watch registers st with epoll for reading, and also for writing if the "full" flag is set.
func (t *streams) watch(op int, st *stream, full bool) error {
	e := newEvent(st.addr.stream())
	if full {
		e.Events |= unix.EPOLLOUT
	}
	return syscall.EpollCtl(t.epfd, op, st.fd, &e)
}

func (t *streams) get(id uint64) *stream {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.byID[id]
}

// Alive reports whether a stream is still open.
func (s *Socket) Alive(a Addr) bool {
	st := s.streams.get(a.stream())
	return st != nil && !st.dead.Load()
}

// Sending reports whether a stream has bytes that the other end has not received yet. The stream
// ends by itself if they stand still.
func (s *Socket) Sending(a Addr) bool {
	if !s.enter() {
		return false
	}
	defer s.leave()
	st := s.streams.get(a.stream())
	if st == nil {
		return false
	}
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.dead.Load() || st.fd < 0 {
		return false
	}
	var unacknowledged int32 // stays 0 after an error
	_, _, _ = syscall.RawSyscall(syscall.SYS_IOCTL, uintptr(st.fd), syscall.TIOCOUTQ,
		uintptr(unsafe.Pointer(&unacknowledged)))
	return st.out.bytes > 0 || unacknowledged > 0
}

// Pause stops or resumes the reading of a stream, so that TCP slows its sender. Wait does not sleep
// while a paused stream has data. Only the owner may call Pause.
func (s *Socket) Pause(a Addr, paused bool) {
	if st := s.streams.get(a.stream()); st != nil {
		st.paused = paused
	}
}

// Detach ends a stream. Any goroutine may call it, any number of times.
func (s *Socket) Detach(a Addr) {
	if !s.enter() {
		return
	}
	defer s.leave()
	st := s.streams.get(a.stream())
	if st == nil {
		return
	}
	st.mu.Lock()
	st.end()
	connected := st.fd >= 0
	st.mu.Unlock()
	if !connected {
		s.streams.remove(st) // the owner would never hear of it
	}
}

// end marks the stream for closing. Only the owner may close the descriptor, because the owner may
// be reading from it. The caller must hold mu.
func (st *stream) end() {
	st.dead.Store(true)
	st.out = backlog{}
	if !st.closed && st.fd >= 0 {
		_ = syscall.Shutdown(st.fd, syscall.SHUT_RDWR) // the owner's next poll finds it readable
	}
}

// remove closes a stream. Only the owner may call it, unless the stream has no connection.
func (t *streams) remove(st *stream) {
	t.mu.Lock()
	delete(t.byID, st.addr.stream())
	t.count.Store(int32(len(t.byID)))
	t.mu.Unlock()
	st.mu.Lock()
	defer st.mu.Unlock()
	st.dead.Store(true)
	st.closed, st.out = true, backlog{}
	if st.fd >= 0 {
		_ = syscall.Close(st.fd) // the peer detects any missing data
	}
}

func (t *streams) close() {
	if t.epfd < 0 {
		return
	}
	for _, st := range t.byID {
		if st.fd >= 0 {
			_ = syscall.Close(st.fd)
		}
	}
	_ = syscall.Close(t.epfd)
}

// sendOn sends a packet made of head and body on a stream. It returns false if the packet is lost.
func (s *Socket) sendOn(to Addr, head, body []byte) bool {
	st := s.streams.get(to.stream())
	if st == nil {
		return false
	}
	s.streams.sent.Store(true)
	var length [4]byte
	size := len(head) + len(body)
	binary.LittleEndian.PutUint32(length[:], uint32(size))
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.dead.Load() || st.out.bytes > 0 && st.out.bytes+size > s.streams.backlog {
		return false
	}
	sent := 0
	if st.out.bytes == 0 && st.fd >= 0 {
		var e syscall.Errno
		sent, e = sendParts(st.fd, length[:], head, body)
		s.sendCalls.Add(1)
		if e != 0 && e != syscall.EAGAIN {
			st.end()
			return false
		}
		if sent == 4+size {
			return true
		}
		if s.streams.watch(syscall.EPOLL_CTL_MOD, st, true) != nil {
			st.end()
			return false
		}
	}
	for _, part := range [][]byte{length[:], head, body} {
		if sent >= len(part) {
			sent -= len(part)
			continue
		}
		st.out.add(part[sent:])
		sent = 0
	}
	return true
}

// sendParts sends as much as the kernel accepts without blocking.
func sendParts(fd int, parts ...[]byte) (sent int, e syscall.Errno) {
	var iovs [3]syscall.Iovec
	n, size := 0, 0
	for _, p := range parts {
		if len(p) > 0 {
			iovs[n].Base, iovs[n].Len = unsafe.SliceData(p), uint64(len(p))
			n, size = n+1, size+len(p)
		}
	}
	h := syscall.Msghdr{Iov: &iovs[0], Iovlen: uint64(n)}
	call := syscall.RawSyscall
	if size > longCopy {
		call = syscall.Syscall // it takes a while (RG1)
	}
	for {
		r, _, errno := call(syscall.SYS_SENDMSG, uintptr(fd), uintptr(unsafe.Pointer(&h)),
			syscall.MSG_DONTWAIT|syscall.MSG_NOSIGNAL)
		switch errno {
		case 0:
			return int(r), 0
		case syscall.EINTR:
		default:
			return 0, errno
		}
	}
}

// flush sends a stream's backlog.
func (t *streams) flush(st *stream) {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.dead.Load() || st.out.bytes == 0 {
		return
	}
	for st.out.bytes > 0 {
		part := st.out.oldest()
		sent, e := sendParts(st.fd, part)
		if e != 0 && e != syscall.EAGAIN {
			st.end()
			return
		}
		if st.out.drop(sent); sent < len(part) {
			return
		}
	}
	if t.watch(syscall.EPOLL_CTL_MOD, st, false) != nil {
		st.end()
	}
}

// busy reports whether a reply may be arriving on a stream.
func (t *streams) busy() bool {
	if t.count.Load() == 0 {
		return false
	}
	now := uptime()
	if t.sent.Swap(false) {
		t.used = now
	}
	return now-t.used < streamReplyWait
}

var started = time.Now()

// uptime reads only the monotonic clock, which takes half as long as time.Now.
func uptime() time.Duration { return time.Since(started) }

// recvStreams appends the packets received on streams to the given slice.
func (s *Socket) recvStreams(packets []Packet, wait bool) []Packet {
	t := &s.streams
	for _, st := range t.partial {
		t.compact(st)
	}
	t.partial = t.partial[:0]
	n, polled := t.ready, t.polled
	t.ready, t.polled = 0, false
	if t.count.Load() == 0 {
		return packets
	}
	// An owner that is busy with datagrams never calls Wait, so Recv must poll the streams itself.
	if !polled {
		if t.quiet++; wait && t.quiet < streamPoll {
			return packets
		}
		n, _ = t.poll(0) // after EINTR, a later Recv polls again
	}
	t.quiet = 0
	for i := range n {
		e := &t.events[i]
		if eventID(e) >= datagramID {
			continue
		}
		st := t.get(eventID(e))
		if st == nil {
			continue
		}
		if e.Events&unix.EPOLLOUT != 0 {
			t.flush(st)
		}
		if e.Events&^unix.EPOLLOUT != 0 && !st.paused || st.dead.Load() {
			packets = s.read(st, packets)
		}
	}
	return packets
}

// read appends a stream's new packets to the given slice, and closes the stream if it has ended.
func (s *Socket) read(st *stream, packets []Packet) []Packet {
	t := &s.streams
	t.partial = append(t.partial, st)
	ended := st.dead.Load()
	for taken := 0; taken < streamTurn && !ended; {
		if st.n == len(st.in) && (st.start > 0 || !t.grow(st)) {
			st.full = st.start > 0 // returned packets occupy the buffer until the next Recv
			break
		}
		space := st.in[st.n:]
		s.recvCalls.Add(1)
		n, _, e := syscall.RawSyscall(syscall.SYS_READ, uintptr(st.fd),
			uintptr(unsafe.Pointer(unsafe.SliceData(space))), uintptr(len(space)))
		if e == syscall.EAGAIN || e == syscall.EINTR {
			break
		}
		if e != 0 || n == 0 {
			ended = true
			break
		}
		st.n += int(n)
		taken += int(n)
		st.progress = uptime()
		var err error
		if packets, err = st.split(packets, &s.received, &s.receivedBytes); err != nil {
			ended = true
		}
		if int(n) < len(space) {
			break
		}
	}
	if ended {
		t.remove(st)
	}
	return packets
}

var errNoPacket = errors.New("ring: the length of a packet on a stream is out of bounds")

// split appends the complete packets in the buffer to the given slice.
func (st *stream) split(packets []Packet, received, bytes *atomic.Uint64) ([]Packet, error) {
	for {
		rest := st.in[st.start:st.n]
		if len(rest) < 4 {
			return packets, nil
		}
		size := int(binary.LittleEndian.Uint32(rest))
		if size <= 0 || size > st.maxBytes {
			return packets, errNoPacket
		}
		if len(rest) < 4+size {
			return packets, nil
		}
		packets = append(packets, Packet{From: st.addr, Data: rest[4 : 4+size : 4+size]})
		st.start += 4 + size
		received.Add(1)
		bytes.Add(uint64(size))
	}
}

// grow enlarges the buffer of a partly received packet if the memory limit allows (ST2).
func (t *streams) grow(st *stream) bool {
	if last := len(t.spares) - 1; len(st.in) == 0 && last >= 0 && t.held+len(t.spares[last]) <= t.maxBytes {
		t.replace(st, t.spares[last])
		t.spares = slices.Delete(t.spares, last, last+1)
		return true
	}
	size := streamStart
	if st.n >= 4 {
		size = max(size, min(4+int(binary.LittleEndian.Uint32(st.in)), 2*st.n))
	}
	if size > streamStart && t.held+size > t.maxBytes && t.beyond != st {
		if t.beyond != nil {
			return false
		}
		t.beyond = st
	}
	t.resize(st, size)
	return true
}

// resize replaces a stream's buffer. Size 0 frees it.
func (t *streams) resize(st *stream, size int) {
	var in []byte
	if size > 0 {
		in = make([]byte, size)
		copy(in, st.in[:st.n])
	}
	t.replace(st, in)
}

func (t *streams) replace(st *stream, in []byte) {
	t.held += max(0, len(in)-streamStart) - max(0, len(st.in)-streamStart)
	st.in = in
}

// compact moves a stream's unread bytes to the front of its buffer. This invalidates the packets of
// the last Recv.
func (t *streams) compact(st *stream) {
	if st.start > 0 {
		st.n = copy(st.in, st.in[st.start:st.n])
		st.start = 0
	}
	switch {
	case st.dead.Load():
		st.n = 0
		t.resize(st, 0)
	case st.n == 0 && len(st.in) > streamBufferBytes && t.held > t.maxBytes/2:
		t.resize(st, 0) // memory is scarce; otherwise keep the buffer until Reap
	case st.full && len(st.in) < streamBufferBytes:
		t.resize(st, 2*len(st.in))
	case st.n == 0 && len(st.in) > streamStart && len(st.in) < 2*streamBufferBytes && len(t.spares) < keepBuffers:
		// Hundreds of streams take turns, and a buffer for each would be fresh or cold memory.
		t.spares = append(t.spares, st.in)
		t.replace(st, nil)
	}
	st.full = false
	if t.beyond == st && st.n == 0 {
		t.beyond = nil
	}
}

// Reap closes streams that have stalled in the middle of a packet or have delivered nothing for
// five minutes. It also frees the buffers of idle streams. The owner calls it periodically.
func (s *Socket) Reap(now time.Time) {
	t := &s.streams
	if len(t.spares) > 0 {
		t.spares = slices.Delete(t.spares, 0, 1) // those that stay unused go one by one
	}
	t.mu.RLock()
	var old []*stream
	for _, st := range t.byID {
		silent := now.Sub(started) - st.progress
		switch idle := silent > streamIdle; {
		case idle && st.n > st.start, silent > streamUnused:
			old = append(old, st)
		case idle && st.n == 0:
			t.resize(st, 0)
		}
	}
	t.mu.RUnlock()
	for _, st := range old {
		t.partial = append(t.partial, st)
		t.remove(st)
	}
}
