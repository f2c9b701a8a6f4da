//go:build (amd64 || arm64) && !btrlog_portable

package ring

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"runtime"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// mmsghdr is the kernel's struct mmsghdr.
type mmsghdr struct {
	hdr syscall.Msghdr
	n   uint32
	_   [4]byte
}

// Socket is an event loop over one UDP socket. One goroutine at a time owns it. Other goroutines
// may call only Wake, NewBatch, SendBatch, Expect, Connect, Attach, Detach, Alive, Stats,
// LocalAddr and Close.
type Socket struct {
	fd, wakefd int
	v6         bool // an AF_INET6 socket: IPv4 peers have mapped addresses
	local      Addr

	// users counts the calls that are using fd or wakefd. Close subtracts the constant "closing"
	// and waits until the value is -closing, which means that no call is left. Otherwise a late
	// Wake could write to an unrelated file that has reused the descriptor number.
	users atomic.Int64
	// woken is set by Wake and cleared once the owner has drained the event counter.
	woken atomic.Uint32

	streams streams
	dozer   dozer
	// onlyStreams is set if Wait found a ready stream but no datagram. It saves Recv a system call.
	onlyStreams bool

	recvHeaders []mmsghdr
	recvIovecs  []syscall.Iovec
	recvNames   []syscall.RawSockaddrInet6
	recvControl []control // nil unless Config.Destinations has an effect
	recvBuffers []byte
	packets     []Packet
	used        int // headers that the last Recv used, which need resetting

	out *Batch

	received, receivedBytes, truncated, recvErrors  atomic.Uint64
	sent, sentBytes, sendDropped, sendFailed, wakes atomic.Uint64
	sendErrno                                       atomic.Uint32
	recvCalls, sendCalls, polls, sleeps             atomic.Uint64
	spin                                            time.Duration
	rcvbuf, sndbuf                                  int
}

const closing = 1 << 40

// Listen binds a UDP socket to addr. Port zero selects a free port. The address :: accepts both
// IPv4 and IPv6.
func Listen(addr netip.AddrPort, cfg Config) (*Socket, error) {
	if err := cfg.fill(); err != nil {
		return nil, err
	}
	if cfg.Network != nil {
		return nil, errors.New("ring: a network other than the host's needs the build tag btrlog_portable")
	}
	s := &Socket{
		fd:      -1,
		wakefd:  -1,
		streams: streams{epfd: -1},
		spin:    cfg.Spin,
		v6:      addr.Addr().Is6() && !addr.Addr().Is4In6(),
	}
	if err := s.open(addr, cfg); err != nil {
		s.closeFDs()
		return nil, fmt.Errorf("ring: listen on %v: %w", addr, err)
	}
	n := cfg.Batch
	s.recvHeaders, s.recvIovecs, s.recvNames =
		make([]mmsghdr, n), make([]syscall.Iovec, n), make([]syscall.RawSockaddrInet6, n)
	s.recvBuffers, s.packets = make([]byte, n*cfg.MaxDatagram), make([]Packet, n)
	for i := range n {
		s.recvIovecs[i].Base = &s.recvBuffers[i*cfg.MaxDatagram]
		s.recvIovecs[i].Len = uint64(cfg.MaxDatagram)
		h := &s.recvHeaders[i].hdr
		h.Iov, h.Iovlen = &s.recvIovecs[i], 1
		h.Name = (*byte)(unsafe.Pointer(&s.recvNames[i]))
	}
	if cfg.Destinations && addr.Addr().Unmap().IsUnspecified() {
		if err := reportDestinations(uintptr(s.fd), s.v6); err != nil {
			s.closeFDs()
			return nil, fmt.Errorf("ring: listen on %v: %w", addr, err)
		}
		s.recvControl = make([]control, n)
	}
	s.used = n
	s.streams.maxBytes, s.streams.backlog = cfg.StreamBytes, cfg.BacklogBytes
	s.out = s.NewBatch(n)
	return s, nil
}

func (s *Socket) open(addr netip.AddrPort, cfg Config) error {
	family := syscall.AF_INET
	if s.v6 {
		family = syscall.AF_INET6
	}
	var err error
	if s.fd, err = syscall.Socket(family, syscall.SOCK_DGRAM|syscall.SOCK_CLOEXEC, 0); err != nil {
		return os.NewSyscallError("socket", err)
	}
	if s.v6 {
		only := 1
		if addr.Addr().IsUnspecified() {
			only = 0
		}
		if err := syscall.SetsockoptInt(s.fd, syscall.IPPROTO_IPV6, syscall.IPV6_V6ONLY, only); err != nil {
			return os.NewSyscallError("setsockopt", err)
		}
	}
	s.rcvbuf = buffer(s.fd, unix.SO_RCVBUFFORCE, syscall.SO_RCVBUF, cfg.SocketBytes)
	s.sndbuf = buffer(s.fd, unix.SO_SNDBUFFORCE, syscall.SO_SNDBUF, cfg.SocketBytes)
	// The timeout applies only to RecvWait. All other calls pass MSG_DONTWAIT.
	wait := syscall.NsecToTimeval(int64(RecvWaitTime))
	if err := syscall.SetsockoptTimeval(s.fd, syscall.SOL_SOCKET, syscall.SO_RCVTIMEO, &wait); err != nil {
		return os.NewSyscallError("setsockopt", err)
	}
	if us := int(cfg.BusyPoll.Microseconds()); us > 0 {
		_ = syscall.SetsockoptInt(s.fd, syscall.SOL_SOCKET, unix.SO_BUSY_POLL, us) // best effort
	}
	var name syscall.RawSockaddrInet6
	a := AddrFrom(addr)
	n, ok := putName(&name, a, s.v6)
	if !ok {
		return fmt.Errorf("address family of %v", addr)
	}
	if _, _, e := syscall.RawSyscall(syscall.SYS_BIND, uintptr(s.fd), uintptr(unsafe.Pointer(&name)),
		uintptr(n)); e != 0 {
		return os.NewSyscallError("bind", e)
	}
	n = syscall.SizeofSockaddrInet6
	if _, _, e := syscall.RawSyscall(syscall.SYS_GETSOCKNAME, uintptr(s.fd), uintptr(unsafe.Pointer(&name)),
		uintptr(unsafe.Pointer(&n))); e != 0 {
		return os.NewSyscallError("getsockname", e)
	}
	s.local, _ = getName(&name)
	r, _, e := syscall.RawSyscall(syscall.SYS_EVENTFD2, 0, syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	if e != 0 {
		return os.NewSyscallError("eventfd2", e)
	}
	s.wakefd = int(r)
	return s.streams.open(s.fd, s.wakefd)
}

// buffer sets the size of a socket buffer and returns the size granted. A privileged process may
// exceed the system's limit.
func buffer(fd, force, option, size int) int {
	if syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, force, size) != nil {
		// A smaller buffer still works, but drops datagrams sooner. Stats reports its size.
		_ = syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, option, size)
	}
	got, err := syscall.GetsockoptInt(fd, syscall.SOL_SOCKET, option)
	if err != nil {
		return 0
	}
	return got
}

// enter and leave bracket every use of the descriptors.
func (s *Socket) enter() bool {
	if s.users.Add(1) > 0 {
		return true
	}
	s.users.Add(-1)
	return false
}

func (s *Socket) leave() { s.users.Add(-1) }

// LocalAddr returns the bound address.
func (s *Socket) LocalAddr() Addr { return s.local }

// Wait sends the queued packets, then blocks until a packet arrives, Wake is called, or the timeout
// expires. A timeout of zero or less polls without blocking. Wait may return early with no event.
// It returns ErrClosed after Close.
func (s *Socket) Wait(timeout time.Duration) (Event, error) {
	if !s.enter() {
		return 0, ErrClosed
	}
	defer s.leave()
	if !s.out.empty() {
		_ = s.Flush() // ErrClosed is reported below
	}
	s.dozer.close()
	var n int
	var e syscall.Errno
	if timeout > 0 && s.spin > 0 {
		for began := time.Now(); n == 0 && e == 0 && time.Since(began) < s.spin; {
			n, e = s.pollFor(0)
		}
	}
	if n == 0 && e == 0 {
		n, e = s.pollFor(timeout)
	}
	return s.events(n, e)
}

// events takes the results of pollFor, and returns those of Wait.
func (s *Socket) events(n int, e syscall.Errno) (Event, error) {
	if e != 0 && e != syscall.EINTR {
		return 0, os.NewSyscallError("epoll_pwait", e)
	}
	var ev Event
	var datagram bool
	s.streams.polled, s.streams.ready = e == 0, n
	for i := range n {
		switch eventID(&s.streams.events[i]) {
		case wakeID:
			s.drainWake()
			ev |= Woken
		case datagramID:
			datagram = true
			ev |= Readable
		default:
			ev |= Readable
		}
	}
	s.onlyStreams = ev&Readable != 0 && !datagram
	if s.users.Load() < 0 {
		return ev, ErrClosed
	}
	return ev, nil
}

// longWait is the length from which a wait need not end to the millisecond.
const longWait = 16 * time.Millisecond

// pollFor waits until the socket, a stream or Wake's counter is ready, and returns the number of
// events. It may return up to a millisecond early, or after a longWait up to one late.
func (s *Socket) pollFor(timeout time.Duration) (int, syscall.Errno) {
	s.polls.Add(1)
	if timeout > 0 {
		s.sleeps.Add(1)
	}
	if timeout > 0 && timeout < time.Millisecond { // epoll_pwait cannot wait so briefly
		p := unix.PollFd{Fd: int32(s.streams.epfd), Events: unix.POLLIN}
		limit := syscall.NsecToTimespec(int64(timeout))
		n, _, e := syscall.Syscall6(syscall.SYS_PPOLL, uintptr(unsafe.Pointer(&p)), 1,
			uintptr(unsafe.Pointer(&limit)), 0, 0, 0)
		if e != 0 || n == 0 {
			return 0, e
		}
	}
	timeout = min(timeout, time.Hour)
	if timeout > longWait { // a second wake-up for the last fraction would not be worth it
		timeout += time.Millisecond - 1
	}
	return s.streams.poll(timeout)
}

func (s *Socket) drainWake() {
	var count [8]byte
	syscall.RawSyscall(syscall.SYS_READ, uintptr(s.wakefd), uintptr(unsafe.Pointer(&count)), 8)
	// Drain the counter before clearing the flag. In the opposite order, a Wake in between would
	// set the flag and then have its signal drained. Every later Wake would assume that a signal is
	// pending, and would be lost.
	s.woken.Store(0)
}

// Wake makes the current or the next Wait return. Any goroutine may call it, and repeated calls are
// coalesced. Writes made before Wake are visible to the owner after that Wait.
func (s *Socket) Wake() {
	if s.woken.Swap(1) != 0 || !s.enter() {
		return
	}
	s.signal()
	s.leave()
}

// WakeFD returns an event counter (eventfd) by which the kernel can have the effect of Wake, or -1
// if there is none. It is valid until Close.
func (s *Socket) WakeFD() int { return s.wakefd }

func (s *Socket) signal() {
	var one [8]byte
	binary.NativeEndian.PutUint64(one[:], 1)
	// The write can fail only when 2^64 − 1 signals are pending.
	syscall.RawSyscall(syscall.SYS_WRITE, uintptr(s.wakefd), uintptr(unsafe.Pointer(&one)), 8)
	s.wakes.Add(1)
}

// Recv sends the queued packets and returns the received ones, without blocking. It returns at most
// Config.Batch datagrams, so more may be waiting after a full batch. The packets and their Data are
// valid until the next Recv or RecvWait.
func (s *Socket) Recv() ([]Packet, error) { return s.recv(false) }

// RecvWait combines Wait and Recv in one system call. It suits an owner that expects datagrams
// soon. It waits up to about RecvWaitTime. Neither Wake nor Close interrupts it.
func (s *Socket) RecvWait() ([]Packet, error) {
	if s.streams.busy() {
		if _, err := s.Wait(RecvWaitTime); err != nil {
			return nil, err
		}
		return s.recv(false)
	}
	return s.recv(true)
}

func (s *Socket) recv(wait bool) ([]Packet, error) {
	if !s.enter() {
		return nil, ErrClosed
	}
	defer s.leave()
	if !s.out.empty() {
		_ = s.Flush()
	}
	packets, err := s.datagrams(wait)
	if err != nil {
		return nil, err
	}
	if packets = s.recvStreams(packets, wait); cap(packets) > cap(s.packets) {
		s.packets = packets[:cap(packets)]
	}
	return packets, nil
}

func (s *Socket) datagrams(wait bool) ([]Packet, error) {
	skip := s.onlyStreams
	if s.onlyStreams = false; skip {
		return s.packets[:0], nil
	}
	for i := range s.used { // the kernel shortened these
		h := &s.recvHeaders[i].hdr
		h.Namelen = syscall.SizeofSockaddrInet6
		if s.recvControl != nil {
			setControl(h, s.recvControl[i].bytes())
		}
	}
	s.used = 0
	var got int
	for {
		s.recvCalls.Add(1)
		var n uintptr
		var e syscall.Errno
		if wait {
			n, _, e = syscall.Syscall6(syscall.SYS_RECVMMSG, uintptr(s.fd), uintptr(unsafe.Pointer(&s.recvHeaders[0])),
				uintptr(len(s.recvHeaders)), unix.MSG_WAITFORONE, 0, 0)
		} else {
			n, _, e = syscall.RawSyscall6(syscall.SYS_RECVMMSG, uintptr(s.fd),
				uintptr(unsafe.Pointer(&s.recvHeaders[0])), uintptr(len(s.recvHeaders)),
				syscall.MSG_DONTWAIT, 0, 0)
		}
		if e == 0 {
			got = int(n)
			break
		}
		switch e {
		case syscall.EINTR:
			if wait {
				return s.packets[:0], nil
			}
			continue
		case syscall.EAGAIN:
			return s.packets[:0], nil
		case syscall.EBADF, syscall.ENOTSOCK, syscall.EFAULT, syscall.EINVAL:
			return nil, os.NewSyscallError("recvmmsg", e)
		}
		// Any other error comes from a peer or the network. The kernel reports it only once.
		s.recvErrors.Add(1)
		return s.packets[:0], nil
	}
	s.used = got
	size := int(s.recvIovecs[0].Len)
	var kept int
	var total uint64
	for i := range got {
		h := &s.recvHeaders[i]
		from, ok := getName(&s.recvNames[i])
		if h.hdr.Flags&syscall.MSG_TRUNC != 0 || !ok {
			s.truncated.Add(1)
			continue
		}
		end := i*size + int(h.n)
		s.packets[kept] = Packet{From: from, Data: s.recvBuffers[i*size : end : end]}
		if s.recvControl != nil {
			s.packets[kept].To = s.recvControl[i].destination(int(h.hdr.Controllen))
		}
		kept++
		total += uint64(h.n)
	}
	s.received.Add(uint64(kept))
	s.receivedBytes.Add(total)
	return s.packets[:kept], nil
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
		RecvBuffer:    s.rcvbuf,
		SendBuffer:    s.sndbuf,
	}
	if e := s.sendErrno.Load(); e != 0 {
		st.LastSendError = os.NewSyscallError("sendmmsg", syscall.Errno(e))
	}
	return st
}

// Close interrupts Wait, waits for calls in progress, and closes the socket. Any goroutine may call
// it. Later calls return ErrClosed. Packets from the last Recv remain valid.
func (s *Socket) Close() error {
	for {
		n := s.users.Load()
		if n < 0 {
			return ErrClosed
		}
		if s.users.CompareAndSwap(n, n-closing) {
			break
		}
	}
	s.signal() // interrupts Wait; all other calls return quickly anyway
	for s.users.Load() != -closing {
		runtime.Gosched()
	}
	s.closeFDs()
	return nil
}

func (s *Socket) closeFDs() {
	s.dozer.close()
	s.streams.close()
	for _, fd := range []int{s.fd, s.wakefd} {
		if fd >= 0 {
			_ = syscall.Close(fd) // closing a socket or an event counter cannot lose data
		}
	}
}

func setControl(h *syscall.Msghdr, message []byte) {
	h.Control, h.Controllen = unsafe.SliceData(message), uint64(len(message))
}

// putName encodes a as a kernel socket address and returns its length. It returns false if the
// socket's address family cannot represent a.
func putName(name *syscall.RawSockaddrInet6, a Addr, v6 bool) (uint32, bool) {
	if v6 {
		name.Family, name.Flowinfo, name.Addr, name.Scope_id = syscall.AF_INET6, 0, a.ip, a.scope
		binary.BigEndian.PutUint16((*[2]byte)(unsafe.Pointer(&name.Port))[:], a.port)
		return syscall.SizeofSockaddrInet6, true
	}
	if !a.Is4() {
		return 0, false
	}
	in := (*syscall.RawSockaddrInet4)(unsafe.Pointer(name))
	in.Family, in.Addr, in.Zero = syscall.AF_INET, [4]byte(a.ip[12:]), [8]byte{}
	binary.BigEndian.PutUint16((*[2]byte)(unsafe.Pointer(&in.Port))[:], a.port)
	return syscall.SizeofSockaddrInet4, true
}

func getName(name *syscall.RawSockaddrInet6) (Addr, bool) {
	port := binary.BigEndian.Uint16((*[2]byte)(unsafe.Pointer(&name.Port))[:])
	switch name.Family {
	case syscall.AF_INET6:
		return Addr{ip: name.Addr, scope: name.Scope_id, port: port}, true
	case syscall.AF_INET:
		a := Addr{port: port}
		copy(a.ip[:], mapped[:])
		in := (*syscall.RawSockaddrInet4)(unsafe.Pointer(name))
		copy(a.ip[12:], in.Addr[:])
		return a, true
	}
	return Addr{}, false
}
