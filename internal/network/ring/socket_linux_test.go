//go:build (amd64 || arm64) && !btrlog_portable

package ring

import (
	"io"
	"net/netip"
	"os"
	"syscall"
	"testing"
	"time"
)

// TestCloseLeavesNothing: no descriptor stays behind, and the port is free again.
func TestCloseLeavesNothing(t *testing.T) {
	descriptors := func() int {
		list, err := os.ReadDir("/proc/self/fd")
		if err != nil {
			t.Fatal(err)
		}
		return len(list)
	}
	addr := "127.0.0.1:0"
	fds := descriptors()
	for range 20 {
		s, err := Listen(netip.MustParseAddrPort(addr), Config{})
		if err != nil {
			t.Fatalf("the port of the one before: %v", err)
		}
		addr = s.LocalAddr().String()
		s.Send(s.LocalAddr(), []byte("to itself"))
		if ev, err := s.Wait(patience); ev != Readable || err != nil {
			t.Fatalf("%v, %v", ev, err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if now := descriptors(); now > fds {
		t.Errorf("%d descriptors before, %d after", fds, now)
	}
}

// TestSpinDoesNotSleep: what comes while a loop spins is answered without a wait that the kernel
// ends.
func TestSpinDoesNotSleep(t *testing.T) {
	a := listen(t, "127.0.0.1:0", Config{})
	sleeps := func(spin time.Duration, wait func(*Socket)) uint64 {
		s := listen(t, "127.0.0.1:0", Config{Spin: spin})
		before := s.Stats().Sleeps
		wait(s)
		return s.Stats().Sleeps - before
	}
	nothing := func(s *Socket) {
		if ev, err := s.Wait(2 * time.Millisecond); ev != 0 || err != nil {
			t.Fatalf("%v, %v", ev, err)
		}
	}
	if n := sleeps(0, nothing); n != 1 {
		t.Errorf("a loop that does not spin has slept %d times", n)
	}
	if n := sleeps(time.Millisecond, nothing); n != 1 {
		t.Errorf("a loop that has spun in vain has slept %d times", n)
	}
	const n = 50
	if got := sleeps(patience, func(s *Socket) {
		b := a.NewBatch(1)
		for range n {
			done := make(chan error)
			go func() {
				b.Add(s.LocalAddr(), []byte("x"))
				_, err := a.SendBatch(b)
				done <- err
			}()
			for {
				ev, err := s.Wait(patience)
				if err != nil {
					t.Fatal(err)
				}
				if ev&Readable != 0 {
					break
				}
			}
			if _, err := s.Recv(); err != nil {
				t.Fatal(err)
			}
			if err := <-done; err != nil {
				t.Fatal(err)
			}
		}
	}); got != 0 {
		t.Errorf("a loop that spins has slept %d times for %d datagrams", got, n)
	}
}

// TestCallsPerAnswer: a datagram that is answered costs three calls: poll, receive, send.
func TestCallsPerAnswer(t *testing.T) {
	a, b := listen(t, "127.0.0.1:0", Config{}), listen(t, "127.0.0.1:0", Config{})
	one := func() {
		a.Send(b.LocalAddr(), []byte("question"))
		if err := a.Flush(); err != nil {
			t.Fatal(err)
		}
		if ev, err := b.Wait(patience); ev != Readable || err != nil {
			t.Fatalf("%v, %v", ev, err)
		}
		packets, err := b.Recv()
		if err != nil || len(packets) != 1 {
			t.Fatalf("%d packets, %v", len(packets), err)
		}
		b.Send(packets[0].From, []byte("answer"))
	}
	one()
	before := b.Stats()
	const n = 100
	for range n {
		one()
	}
	s := b.Stats()
	if calls := s.PollCalls + s.ReceiveCalls +
		s.SendCalls - before.PollCalls - before.ReceiveCalls - before.SendCalls; calls != 3*n {
		t.Errorf("%d calls for %d answers, want %d: %+v", calls, n, 3*n, s)
	}
}

// TestFullSocketBufferDropsSoon uses a pair of local sockets, which, unlike UDP on loopback, can
// push back.
func TestFullSocketBufferDropsSoon(t *testing.T) {
	pair, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_DGRAM|syscall.SOCK_NONBLOCK|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer syscall.Close(pair[0])
	defer syscall.Close(pair[1])
	s := &Socket{fd: pair[0], wakefd: -1}
	b := s.NewBatch(maxBatch)
	peer := AddrFrom(netip.MustParseAddrPort("127.0.0.1:1"))
	for b.Add(peer, make([]byte, 2000)) {
		h := &b.hdrs[b.Len()-1].hdr
		h.Name, h.Namelen = nil, 0 // the pair is connected
	}
	start := time.Now()
	sent, err := s.SendBatch(b)
	if err != nil || sent == 0 || sent == maxBatch {
		t.Fatalf("%d sent, %v", sent, err)
	}
	if st := s.Stats(); st.Sent != uint64(sent) || st.SendDropped != uint64(maxBatch-sent) ||
		st.SentBytes != uint64(sent)*2000 {
		t.Errorf("%d of %d sent, %+v", sent, maxBatch, st)
	}
	if d := time.Since(start); d > patience {
		t.Errorf("a full buffer held the sender up for %v", d)
	}
	if b.Len() != 0 {
		t.Error("the batch is not empty")
	}
}

// In steady state, streams make no garbage.
func TestStreamsAllocateNothing(t *testing.T) {
	s := listen(t, "127.0.0.1:0", Config{})
	_, peer := attach(t, s, 1<<20)
	out, answer := frame(random(1, 10_000)), make([]byte, 4+64)
	round := func() {
		if _, err := peer.Write(out); err != nil {
			t.Error(err)
		}
		for got := 0; got == 0; {
			packets, err := s.Recv()
			if err != nil {
				t.Error(err)
				return
			}
			for _, p := range packets {
				s.Send(p.From, p.Data[:64])
				got++
			}
			if _, err := s.Wait(time.Millisecond); err != nil {
				t.Error(err)
			}
		}
		if _, err := io.ReadFull(peer, answer); err != nil {
			t.Error(err)
		}
	}
	if n := testing.AllocsPerRun(200, round); n != 0 {
		t.Errorf("%v allocations a packet", n)
	}
}

// What the tests of streams ask of both kinds of socket.

func (t *streams) number() int { return int(t.count.Load()) }

// holds returns how many bytes are held for packets.
func (t *streams) holds() int { return t.held }

// incomplete reports whether a part of a packet has arrived.
func (t *streams) incomplete() bool {
	for _, st := range t.byID {
		if st.n > st.start {
			return true
		}
	}
	return false
}

// A shard that is busy with datagrams never calls Wait. Its streams must not wait for it to pause.
func TestRecvPollsStreamsWithoutWait(t *testing.T) {
	s := listen(t, "127.0.0.1:0", Config{})
	_, peer := attach(t, s, 100)
	if _, err := peer.Write(frame([]byte("record"))); err != nil {
		t.Fatal(err)
	}
	for _, errno := s.pollFor(patience); errno == syscall.EINTR; {
		_, errno = s.pollFor(patience)
	}
	if packets, err := s.Recv(); err != nil || len(packets) != 1 {
		t.Errorf("Recv returned %d packets, want the one on the stream: %v", len(packets), err)
	}
}

func TestStreamsRetransmitSoon(t *testing.T) {
	s, err := Listen(netip.MustParseAddrPort("127.0.0.1:0"), Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	addr, _ := attach(t, s, 100)
	us, err := syscall.GetsockoptInt(s.streams.get(addr.stream()).fd, syscall.IPPROTO_TCP, tcpRTOMinUS)
	// An older kernel has no such option. The stream must have been attached all the same.
	if err != syscall.ENOPROTOOPT && (err != nil || time.Duration(us)*time.Microsecond > 20*time.Millisecond) {
		t.Errorf("the least retransmission timeout is %d µs, error %v", us, err)
	}
}
