package ring

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"testing"
	"time"
)

// pair returns the two ends of a TCP connection: one for Attach, and the peer's.
func pair(t testing.TB) (ours net.Conn, peer *net.TCPConn) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	out, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	ours, err = l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { out.Close() })
	return ours, out.(*net.TCPConn)
}

func attach(t testing.TB, s *Socket, maxBytes int) (Addr, *net.TCPConn) {
	t.Helper()
	ours, peer := pair(t)
	a, err := s.Attach(ours, maxBytes)
	if err != nil {
		t.Fatal(err)
	}
	return a, peer
}

func frame(data []byte) []byte {
	return append(binary.LittleEndian.AppendUint32(nil, uint32(len(data))), data...)
}

func random(seed uint64, n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8)}).Read(b) // never fails
	return b
}

// Packets of every size arrive whole and in order, in whatever pieces the stream brings them, and
// the answers go back.
func TestStreams(t *testing.T) {
	s := listen(t, "127.0.0.1:0", Config{})
	addr, peer := attach(t, s, 1<<20)
	sizes := []int{1, 100, 4, 70_000, 3, 1 << 20, 200, 65_536, 65_532, 17, 300_000}
	go func() {
		var all []byte
		for i, n := range sizes {
			all = append(all, frame(random(uint64(i), n))...)
		}
		r := rand.New(rand.NewPCG(1, 2))
		for len(all) > 0 {
			n := min(len(all), 1+r.IntN(100_000))
			if _, err := peer.Write(all[:n]); err != nil {
				t.Error(err)
				return
			}
			all = all[n:]
		}
	}()
	for i := 0; i < len(sizes); {
		packets, err := s.Recv()
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range packets {
			if p.From != addr || !p.From.IsStream() || !bytes.Equal(p.Data, random(uint64(i), sizes[i])) {
				t.Fatalf("packet %d: %d bytes from %v, want %d", i, len(p.Data), p.From, sizes[i])
			}
			s.SendParts(p.From, p.Data[:1], p.Data[1:])
			i++
		}
		if len(packets) == 0 {
			if _, err := s.Wait(patience); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := s.Flush(); err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() { // more than the kernel takes at once: the owner sends the rest
		defer close(done)
		for i, n := range sizes {
			got := make([]byte, 4+n)
			if _, err := io.ReadFull(peer, got); err != nil || !bytes.Equal(got, frame(random(uint64(i), n))) {
				t.Errorf("answer %d: %v", i, err)
				return
			}
		}
	}()
	for waiting := true; waiting; {
		select {
		case <-done:
			waiting = false
		default:
			if _, err := s.Wait(time.Millisecond); err != nil {
				t.Fatal(err)
			}
			if _, err := s.Recv(); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// until runs the loop until ok.
func until(t *testing.T, s *Socket, what string, ok func([]Packet) bool) {
	t.Helper()
	for end := time.Now().Add(patience); ; {
		packets, err := s.Recv()
		if err != nil {
			t.Fatal(err)
		}
		if ok(packets) {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("waited %v for %s", patience, what)
		}
		if _, err := s.Wait(time.Millisecond); err != nil {
			t.Fatal(err)
		}
	}
}

// A stream that ends, by either side or for what it sends, is closed, and nothing else is.
func TestStreamsEnd(t *testing.T) {
	s := listen(t, "127.0.0.1:0", Config{})
	other, otherPeer := attach(t, s, 1000)
	for _, c := range []struct {
		what string
		end  func(Addr, *net.TCPConn)
	}{
		{"the peer closes", func(_ Addr, p *net.TCPConn) { p.Close() }},
		{"we close", func(a Addr, _ *net.TCPConn) { s.Detach(a); s.Detach(a) }},
		{"a packet is too long", func(_ Addr, p *net.TCPConn) { _, _ = p.Write(frame(make([]byte, 1001))) }},
		{"a packet has no length", func(_ Addr, p *net.TCPConn) { _, _ = p.Write(make([]byte, 4)) }},
	} {
		a, peer := attach(t, s, 1000)
		if !s.Alive(a) {
			t.Fatalf("%s: the stream is not alive", c.what)
		}
		c.end(a, peer)
		until(t, s, c.what, func([]Packet) bool { return !s.Alive(a) && s.streams.number() == 1 })
		s.Send(a, []byte("late"))
		if err := s.Flush(); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := otherPeer.Write(frame([]byte("still here"))); err != nil {
		t.Fatal(err)
	}
	until(t, s, "the other stream", func(p []Packet) bool {
		return len(p) == 1 && p[0].From == other && string(p[0].Data) == "still here"
	})
}

// What is announced and does not come takes no memory, and all that is incomplete takes no more
// than was allowed, but packets go through one after another.
func TestStreamsBoundTheirMemory(t *testing.T) {
	const size, maxBytes = 1 << 20, 2 << 20
	s := listen(t, "127.0.0.1:0", Config{StreamBytes: maxBytes})
	const streams = 8
	for i := range streams {
		_, peer := attach(t, s, size)
		go func() {
			if _, err := peer.Write(frame(random(uint64(i), size))); err != nil {
				t.Error(err)
			}
		}()
	}
	got := 0
	until(t, s, "all packets", func(packets []Packet) bool {
		if s.streams.holds() > maxBytes+2*size {
			t.Fatalf("%d bytes are held", s.streams.holds())
		}
		got += len(packets)
		return got == streams
	})
	until(t, s, "memory to be given back", func([]Packet) bool { return s.streams.holds() <= maxBytes/2+size })
	s.Reap(time.Now().Add(streamIdle + time.Second))
	if s.streams.holds() != 0 {
		t.Errorf("%d bytes are held by idle streams", s.streams.holds())
	}

	_, peer := attach(t, s, size)
	if _, err := peer.Write(frame(make([]byte, size))[:100]); err != nil {
		t.Fatal(err)
	}
	until(t, s, "100 bytes", func([]Packet) bool { return s.streams.incomplete() })
	if s.streams.holds() != 0 {
		t.Errorf("%d bytes are held for a packet that was announced", s.streams.holds())
	}
	s.Reap(time.Now().Add(streamIdle + time.Second))
	if n := s.streams.number(); n != streams {
		t.Errorf("%d streams are left, want %d: one had stopped in the middle of a packet", n, streams)
	}
}

func TestStreamsBoundTheirBacklog(t *testing.T) {
	s := listen(t, "127.0.0.1:0", Config{BacklogBytes: 64 << 10})
	ours, peer := pair(t)
	if err := errors.Join(ours.(*net.TCPConn).SetWriteBuffer(64<<10), peer.SetReadBuffer(64<<10)); err != nil {
		t.Fatal(err)
	}
	a, err := s.Attach(ours, 1000)
	if err != nil {
		t.Fatal(err)
	}
	const packets, size = 256, 16 << 10
	for range packets { // the peer reads nothing
		s.Send(a, make([]byte, size))
		if err := s.Flush(); err != nil {
			t.Fatal(err)
		}
	}
	if stats := s.Stats(); stats.SendDropped < packets/2 {
		t.Errorf("most packets were kept: %+v", stats)
	}
}

// Reap closes a stream that delivers nothing, and the socket at the other end notices that without
// sending. A stream that has delivered a packet meanwhile stays open.
func TestUnusedStreamsAreClosed(t *testing.T) {
	node, client := listen(t, "127.0.0.1:0", Config{}), listen(t, "127.0.0.1:0", Config{})
	used, peer := attach(t, node, 1000)
	unused, conn := attach(t, node, 1000)
	far, err := client.Attach(conn, 1000)
	if err != nil {
		t.Fatal(err)
	}
	node.Reap(time.Now().Add(streamIdle + time.Second))
	if !node.Alive(used) || !node.Alive(unused) {
		t.Fatal("a new stream was closed")
	}
	between := time.Now()
	if _, err := peer.Write(frame([]byte("x"))); err != nil {
		t.Fatal(err)
	}
	until(t, node, "the packet", func(packets []Packet) bool { return len(packets) == 1 })
	node.Reap(between.Add(streamUnused))
	if !node.Alive(used) || node.Alive(unused) {
		t.Fatalf("the used stream is open: %v; the unused one: %v", node.Alive(used), node.Alive(unused))
	}
	until(t, client, "the other end to notice", func([]Packet) bool { return !client.Alive(far) })
}

func TestPacketsWaitForAStreamsConnection(t *testing.T) {
	s := listen(t, "127.0.0.1:0", Config{})
	to := s.Expect(1 << 20)
	packets := [][]byte{random(1, 100), random(2, 300_000)}
	for _, data := range packets {
		s.Send(to, data)
	}
	if err := s.Flush(); err != nil || !s.Alive(to) {
		t.Fatalf("the stream has ended before its connection: %v", err)
	}
	ours, peer := pair(t)
	if err := s.Connect(to, ours); err != nil {
		t.Fatal(err)
	}
	want := append(frame(packets[0]), frame(packets[1])...)
	go func() {
		got := make([]byte, len(want))
		if _, err := io.ReadFull(peer, got); err == nil && bytes.Equal(got, want) {
			_, _ = peer.Write(frame([]byte("all"))) // a failure shows below
		}
	}()
	until(t, s, "the peer to confirm both packets", func(got []Packet) bool { return len(got) > 0 })

	abandoned := s.Expect(1 << 20)
	s.Detach(abandoned)
	late, _ := pair(t)
	if s.Alive(abandoned) || s.Connect(abandoned, late) == nil {
		t.Error("a stream that has ended takes a connection")
	}
}

func TestDozeEndsLikeWait(t *testing.T) {
	s := listen(t, "127.0.0.1:0", Config{})
	_, peer := attach(t, s, 1<<20)
	if event, err := s.Doze(time.Millisecond); event != 0 || err != nil {
		t.Fatalf("at the timeout: %v, %v", event, err)
	}
	awaitEvent := func(want Event) {
		t.Helper()
		event, err := s.Doze(time.Hour)
		for event == 0 && err == nil {
			event, err = s.Doze(time.Hour)
		}
		if event&want == 0 {
			t.Fatalf("event %v, error %v; want %v", event, err, want)
		}
	}
	go s.Wake()
	awaitEvent(Woken)
	go func() { _, _ = peer.Write(frame([]byte("x"))) }() // a failure shows below
	awaitEvent(Readable)
	until(t, s, "the packet", func(got []Packet) bool { return len(got) > 0 })
	go func() { _ = s.Close() }()
	var err error
	for err == nil {
		_, err = s.Doze(time.Hour)
	}
	if !errors.Is(err, ErrClosed) {
		t.Errorf("after Close: %v", err)
	}
}
