package doctor

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"time"
)

// farEnd is a Responder on a real socket, behind a path with faults.
type farEnd struct {
	mtu, returnMTU int // 0: no limit
	delay, skew    time.Duration
	loseEvery      int
}

func (f farEnd) measure(t *testing.T, limit time.Duration, otherPorts ...int) Path {
	t.Helper()
	conn := listen(t)
	var r Responder
	now := func() time.Time { return time.Now().Add(f.skew) }
	go func() {
		buf := make([]byte, maxPacket)
		for i := 1; ; i++ {
			n, from, err := conn.ReadFromUDPAddrPort(buf)
			if err != nil {
				return
			}
			if f.mtu > 0 && n+28 > f.mtu || f.loseEvery > 0 && n == echoBytes && i%f.loseEvery == 0 {
				continue
			}
			<-time.After(f.delay) // the length of the path
			if reply := r.Answer(buf[:n], from.Addr(), now()); f.returnMTU == 0 || len(reply)+28 <= f.returnMTU {
				conn.WriteToUDPAddrPort(reply, from)
			}
		}
	}()
	get := func(_ context.Context, _, _ string, v any) error {
		ticket, _ := r.Issue(netip.MustParseAddr("127.0.0.1"), now())
		ticket.Ports = append([]int{0}, otherPorts...)
		*v.(*Ticket) = ticket
		return nil
	}
	return Measure(t.Context(), get, Target{Name: "n1", UDP: conn.LocalAddr().String()}, limit)
}

func listen(t *testing.T) *net.UDPConn {
	conn, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// expect demands a finding whose message or fix contains the text.
func expect(t *testing.T, findings []Finding, severity Severity, check, text string) {
	t.Helper()
	for _, f := range findings {
		if f.Severity == severity && f.Check == check && strings.Contains(f.Message+"\n"+f.Fix, text) {
			if (severity == Problem || severity == Warning) && f.Fix == "" {
				t.Errorf("no fix: %+v", f)
			}
			return
		}
	}
	t.Errorf("no %s of %s with %q in %+v", severity, check, text, findings)
}

func TestPathFindings(t *testing.T) {
	for name, c := range map[string]struct {
		end         farEnd
		severity    Severity
		check, text string
	}{
		"sound":        {farEnd{}, OK, "mtu", "arrive unfragmented"},
		"black hole":   {farEnd{mtu: 1337}, Problem, "mtu", "ip link set dev DEVICE mtu 1337 "},
		"way back":     {farEnd{returnMTU: 1301}, Problem, "mtu", "replies above 1301 bytes"},
		"loss":         {farEnd{loseEvery: 5}, Warning, "udp", "of 20 echoes were lost"},
		"far":          {farEnd{delay: 20 * time.Millisecond}, Warning, "udp", "commits per second"},
		"same time":    {farEnd{delay: time.Millisecond}, OK, "clock_skew", "give or take"},
		"clock ahead":  {farEnd{skew: 30 * time.Second}, Warning, "clock_skew", "ahead of"},
		"clock behind": {farEnd{skew: -time.Hour}, Problem, "clock_skew", "behind"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			expect(t, Network([]Path{c.end.measure(t, MaxLimit)}), c.severity, c.check, c.text)
		})
	}
}

func TestAPathSaysWhatItCostsEachCommit(t *testing.T) {
	p := Path{To: "n1", RTT: time.Millisecond, MedianRTT: 2 * time.Millisecond}
	expect(t, Network([]Path{p}), OK, "udp", "2ms in the median, which is added to each commit")
	p.RTT, p.Lost = 20*time.Millisecond, 2
	for _, text := range []string{"at most 50 such commits per second", "nearer to the nodes", "find the drops"} {
		expect(t, Network([]Path{p}), Warning, "udp", text)
	}
}

func TestSilentShard(t *testing.T) {
	t.Parallel()
	deaf := listen(t).LocalAddr().(*net.UDPAddr)
	p := farEnd{}.measure(t, MaxLimit, deaf.Port)
	expect(t, Network([]Path{p}), Warning, "udp", strings.TrimPrefix(deaf.String(), "127.0.0.1:"))
}

func TestZones(t *testing.T) {
	t.Parallel()
	far := farEnd{delay: time.Millisecond}.measure(t, MaxLimit)
	far.From, far.FromZone, far.ToZone = "n2", "a", "a"
	expect(t, zones([]Path{far}), Warning, "zones", "same zone are more than 500µs apart")
	// The shorter direction counts: the longer one has waited for something.
	back := Path{From: "n1", To: "n2", FromZone: "a", ToZone: "a", RTT: 100 * time.Microsecond}
	expect(t, zones([]Path{far, back}), OK, "zones", "pairs measured: 1")
	far.ToZone, back.FromZone = "b", "b"
	expect(t, zones([]Path{far}), OK, "zones", "fit")
	expect(t, zones([]Path{back}), Warning, "zones", "fail together: n1 and n2 (100µs)")
	back.ToZone = ""
	expect(t, zones([]Path{back}), Unchecked, "zones", "no zone")
}

func TestEchoesNeedATicket(t *testing.T) {
	var r Responder
	host, other, now := netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("10.0.0.2"), time.Now()
	buf := make([]byte, 100)
	request := func(key []byte, kind byte) []byte {
		copy(buf, echoMagic)
		copy(buf[ticketAt:], key)
		buf[kindAt] = kind
		return buf
	}
	if r.Answer(request(nil, askShort), host, now) != nil {
		t.Error("an echo was answered before any ticket was issued")
	}
	ticket, _ := r.Issue(host, now)
	for why, reply := range map[string][]byte{
		"another key":  r.Answer(request(make([]byte, 16), askShort), host, now),
		"another host": r.Answer(request(ticket.Key, askShort), other, now),
		"expired":      r.Answer(request(ticket.Key, askShort), host, now.Add(ticketLife+1)),
		"a reply":      r.Answer(request(ticket.Key, answer), host, now),
		"too short":    r.Answer(request(ticket.Key, askShort)[:echoBytes-1], host, now),
	} {
		if reply != nil {
			t.Errorf("%s: answered", why)
		}
	}
	if allocs := testing.AllocsPerRun(10, func() {
		if len(r.Answer(request(ticket.Key, askShort), host, now)) != echoBytes ||
			len(r.Answer(request(ticket.Key, askFull), host, now)) != len(buf) {
			t.Error("a valid echo got no reply of the right size")
		}
	}); allocs != 0 {
		t.Errorf("answering allocates %v times", allocs)
	}
	for i := range 2 * maxTickets {
		r.Issue(host, now)
		if _, ok := r.Issue(other, now); ok != (i < maxTickets-1) {
			t.Fatalf("host %d got a ticket: %v", i+2, ok)
		}
		other = other.Next()
	}
	if _, ok := r.Issue(other, now.Add(ticketLife+1)); !ok {
		t.Error("expired tickets still fill the table")
	}
}

// A ticket is valid only for the address that asked for it. If a name has several addresses, the
// echoes must therefore go to the one that answered by HTTP.
func TestEchoesGoWhereTheTicketCameFrom(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	get := func(ctx context.Context, address, _ string, _ any) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address, nil)
		if err != nil {
			return err
		}
		resp, err := server.Client().Do(req)
		if err != nil {
			return err
		}
		return resp.Body.Close()
	}
	_, reached, err := fetchTicket(t.Context(), get, server.Listener.Addr().String())
	v4, v6 := netip.MustParseAddr("127.0.0.1"), netip.IPv6Loopback()
	if got := choose([]netip.Addr{v6, netip.AddrFrom16(v4.As16())}, reached); err != nil || got != v4 {
		t.Errorf("the echoes go to %v, want %v; error %v", got, v4, err)
	}
	if got := choose([]netip.Addr{v6}, reached); got != v6 {
		t.Errorf("the echoes go to %v, which is not an address of the UDP name", got)
	}
}
