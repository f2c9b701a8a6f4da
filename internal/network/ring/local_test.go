//go:build linux

package ring

import (
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"
)

// next waits for one datagram.
func next(t *testing.T, s *Socket) Packet {
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); {
		packets, err := s.RecvWait()
		if err != nil {
			t.Fatal(err)
		}
		if len(packets) > 0 {
			return packets[0]
		}
	}
	t.Fatalf("no datagram came; %+v", s.Stats())
	return Packet{}
}

func TestRepliesLeaveFromTheDestination(t *testing.T) {
	cases := []struct{ wildcard, client, asked string }{{"0.0.0.0:0", "127.0.0.1:0", "127.0.0.7"}}
	if slices.Contains(loopbacks(t), "[::1]:0") {
		cases = append(cases, cases[0], cases[0])
		cases[1].wildcard = "[::]:0"
		cases[2].wildcard = "[::]:0"
		cases[2].client = "[::1]:0"
		cases[2].asked = "::1"
	}
	for _, c := range cases {
		server := listen(t, c.wildcard, Config{Destinations: true})
		client := listen(t, c.client, Config{})
		asked := AddrFrom(netip.AddrPortFrom(netip.MustParseAddr(c.asked), server.LocalAddr().Port()))
		data := []byte("ping")
		// exchange returns the source of a reply.
		exchange := func(source func(Packet) Addr) Addr {
			client.Send(asked, data)
			_ = client.Flush() // it is open
			p := next(t, server)
			if p.To != asked.Host() {
				t.Fatalf("%+v: the datagram arrived at %v", c, p.To)
			}
			server.SendFrom(source(p), p.From, data)
			_ = server.Flush()
			return next(t, client).From
		}
		if n := testing.AllocsPerRun(200, func() {
			if from := exchange(func(p Packet) Addr { return p.To }); from != asked {
				t.Fatalf("%+v: the reply came from %v", c, from)
			}
		}); n != 0 {
			t.Errorf("%+v: %v allocations", c, n)
		}
		// Without a usable source the system chooses, whatever the batch has held before.
		for _, source := range []Addr{{}, AddrFrom(netip.MustParseAddrPort("[fe80::1]:0"))} {
			if from := exchange(func(Packet) Addr { return source }); from.Host() != client.LocalAddr().Host() {
				t.Errorf("%+v: with the source %v, the reply came from %v", c, source, from)
			}
		}
	}
}

func TestABoundSocketAsksForNoDestinations(t *testing.T) {
	s := listen(t, "127.0.0.7:0", Config{Destinations: true})
	s.Send(s.LocalAddr(), []byte("ping"))
	if p := next(t, s); p.To.IsValid() {
		t.Errorf("the kernel reported the destination %v", p.To)
	}
}

func TestInterfaceMTU(t *testing.T) {
	lo, err := net.InterfaceByName("lo")
	if err != nil {
		t.Fatal(err)
	}
	of := func(ip string) int { return InterfaceMTU(netip.MustParseAddr(ip)) }
	if of("127.0.0.1") != lo.MTU || of("::") == 0 || of("::") > lo.MTU || of("2001:db8::1") != 0 {
		t.Errorf("loopback has %d, the wildcard %d, a foreign address %d", of("127.0.0.1"), of("::"), of("2001:db8::1"))
	}
}
