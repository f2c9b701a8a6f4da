package doctor

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/http/httptrace"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/internal/network/ring"
)

// MaxLimit is the longest time that a node or a path measurement spends on one check.
const MaxLimit = 20 * time.Second

const (
	pings = 20
	// resendAfter is the wait for an echo before the next one is sent. A later reply still counts.
	resendAfter = 100 * time.Millisecond
	// sizeTries is how often a size must be lost to count as too large. reorderWait allows for a
	// small datagram that overtakes a large one.
	sizeTries   = 4
	reorderWait = 5 * time.Millisecond
	// replyMTU is the MTU of the replies of a node whose Ticket names none.
	replyMTU = 1500
	// maxPacket is the size of the largest IPv4 packet.
	maxPacket = 65535
)

// Target is a node at the far end of a path.
type Target struct {
	Name, Zone string
	UDP, HTTP  string // host:port
}

// GetJSON requests an HTTP path from the node at the address, and decodes the reply into v.
type GetJSON func(ctx context.Context, address, path string, v any) error

// Path is what was measured between one host and one node. Sizes are those of IP packets, in bytes.
// A size or a round-trip time of zero was not measured.
type Path struct {
	From     string `json:"from,omitempty"` // empty: the host of the command
	FromZone string `json:"from_zone,omitempty"`
	To       string `json:"to"`
	ToZone   string `json:"to_zone,omitempty"`
	Address  string `json:"address"` // the node's IP address
	// Error says why nothing was measured, and Incomplete why the measurement ended early.
	Error      string `json:"error,omitempty"`
	Incomplete string `json:"incomplete,omitempty"`
	// SilentPorts lists the UDP ports that answered no echo.
	SilentPorts []int `json:"silent_ports,omitempty"`
	// RTT is the shortest round trip. Longer ones include the time that a shard spends on a batch.
	RTT       time.Duration `json:"rtt_ns"`
	MedianRTT time.Duration `json:"median_rtt_ns"`
	Sent      int           `json:"sent"`
	Lost      int           `json:"lost"`
	// RouteMTU is what the sender's kernel assumed, and MTU is the largest packet that arrived.
	// Reported means that the kernel has since learned the MTU from a router.
	RouteMTU int  `json:"route_mtu"`
	MTU      int  `json:"mtu"`
	Reported bool `json:"mtu_reported,omitempty"`
	// ReturnMTU is the largest reply that came back, if the return path loses smaller replies than
	// nodes send.
	ReturnMTU int `json:"return_mtu,omitempty"`
	// Skew is how far the node's clock is ahead, give or take SkewError.
	Skew      time.Duration `json:"skew_ns"`
	SkewError time.Duration `json:"skew_error_ns"`
}

type shortcutsKey struct{}

// WithShortcuts returns a context in which Measure sends its echoes not to a node's advertised
// address, but to the one that it is mapped to.
func WithShortcuts(ctx context.Context, inner map[string]string) context.Context {
	return context.WithValue(ctx, shortcutsKey{}, inner)
}

// Measure tests the path from this host to a node. It returns within the limit, or within MaxLimit.
func Measure(ctx context.Context, get GetJSON, to Target, limit time.Duration) Path {
	limit = min(limit, MaxLimit)
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	p := Path{To: to.Name, ToZone: to.Zone}
	began := time.Now()
	ticket, reached, err := fetchTicket(ctx, get, to.HTTP)
	var addr netip.AddrPort
	shortcuts, _ := ctx.Value(shortcutsKey{}).(map[string]string)
	udp := cmp.Or(shortcuts[to.UDP], to.UDP)
	if err == nil {
		p.noteClock(began, time.Since(began), ticket.Time)
		addr, err = resolve(ctx, udp, reached)
	}
	if err != nil {
		if p.Error = err.Error(); ctx.Err() != nil {
			p.Error = fmt.Sprintf("no answer from %s within %v", to.HTTP, limit)
		}
		return p
	}
	p.Address = addr.Addr().String()
	ports := []int{int(addr.Port())} // the first shard's port may be advertised under another number
	for i := 1; i < len(ticket.Ports); i++ {
		port := ticket.Ports[i]
		if udp != to.UDP { // a mapping keeps the order of the ports
			port += ports[0] - ticket.Ports[0]
		}
		ports = append(ports, port)
	}
	errs := make([]error, len(ports))
	var wg sync.WaitGroup
	for i, port := range ports {
		wg.Go(func() {
			e, err := newEchoer(netip.AddrPortFrom(addr.Addr(), uint16(port)), ticket.Key)
			if errs[i] = err; err != nil {
				return
			}
			defer e.conn.Close()
			e.replyMTU = ticket.MTU
			if errs[i] = e.reach(ctx, limit/2); errs[i] == nil && i == 0 {
				errs[i] = p.measure(ctx, e)
			}
		})
	}
	wg.Wait()
	for i, err := range errs {
		if errors.Is(err, errSilent) {
			p.SilentPorts = append(p.SilentPorts, ports[i])
		} else if errors.Is(err, context.DeadlineExceeded) {
			p.Incomplete = fmt.Sprintf("the echoes did not finish within %v", limit)
		} else if err != nil {
			p.Incomplete = err.Error()
		}
	}
	return p
}

// fetchTicket also returns the IP address at which the node answered, if it can tell.
func fetchTicket(ctx context.Context, get GetJSON, address string) (t Ticket, reached netip.Addr, err error) {
	var remote atomic.Pointer[net.TCPAddr] // the trace may run on another goroutine
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(c httptrace.GotConnInfo) {
		tcp, _ := c.Conn.RemoteAddr().(*net.TCPAddr)
		remote.Store(tcp)
	}})
	err = get(ctx, address, EchoPath, &t)
	return t, remote.Load().AddrPort().Addr().Unmap(), err
}

// choose picks one of a name's addresses. It prefers the one that issued the ticket: the node may
// not listen on the others, and would see another sender in the other IP version.
func choose(ips []netip.Addr, reached netip.Addr) netip.Addr {
	return ips[max(0, slices.IndexFunc(ips, func(ip netip.Addr) bool { return ip.Unmap() == reached }))].Unmap()
}

func resolve(ctx context.Context, hostport string, reached netip.Addr) (netip.AddrPort, error) {
	host, port, err := net.SplitHostPort(hostport)
	if err != nil {
		return netip.AddrPort{}, err
	}
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return netip.AddrPort{}, err
	}
	return netip.ParseAddrPort(net.JoinHostPort(choose(ips, reached).String(), port))
}

// noteClock keeps the most precise reading of the node's clock. The node read its clock at some
// time during the round trip.
func (p *Path) noteClock(sent time.Time, rtt time.Duration, theirs time.Time) {
	if p.SkewError == 0 || rtt/2 < p.SkewError {
		p.Skew, p.SkewError = theirs.Sub(sent.Add(rtt/2)), max(rtt/2, 1)
	}
}

func (p *Path) measure(ctx context.Context, e *echoer) error {
	first := len(e.echoes)
	for range pings {
		seq, err := e.send(askShort, 0)
		if err == nil {
			_, err = e.await(ctx, seq, resendAfter)
		}
		if err != nil {
			return err
		}
	}
	// After this reply, an earlier echo without a reply is lost, not late.
	if err := e.reach(ctx, MaxLimit); err != nil {
		return err
	}
	var times []time.Duration
	for i, x := range e.echoes {
		if x.answered {
			times = append(times, x.rtt)
			p.noteClock(x.sent, x.rtt, x.theirs)
		} else if i >= first && i < first+pings {
			p.Lost++
		}
	}
	p.Sent, p.MedianRTT, p.RTT = pings, median(times), max(slices.Min(times), 1)
	if e.fragments != nil {
		return e.fragments
	}
	p.RouteMTU = min(ring.PathMTU(e.to), maxPacket)
	mtu, err := e.largest(ctx, askShort, p.RouteMTU)
	if err != nil {
		return err
	}
	p.MTU, p.Reported = mtu, mtu < p.RouteMTU && ring.PathMTU(e.to) <= mtu
	replies := min(mtu, cmp.Or(e.replyMTU, replyMTU))
	back, err := e.largest(ctx, askFull, replies)
	if err == nil && back < replies {
		p.ReturnMTU = back
	}
	return err
}

// echoer exchanges echoes with one port. One goroutine uses it.
type echoer struct {
	conn      *net.UDPConn // not connected, so that ICMP errors do not fail later calls
	to        netip.AddrPort
	key       []byte
	headers   int    // bytes of the IP and UDP headers
	replyMTU  int    // Ticket.MTU
	fragments error  // why fragmentation could not be forbidden
	echoes    []echo // by sequence number
	buf       []byte
}

type echo struct {
	sent, theirs time.Time
	answered     bool
	rtt          time.Duration
}

func newEchoer(to netip.AddrPort, key []byte) (*echoer, error) {
	network, headers := "udp6", 48
	if to.Addr().Is4() {
		network, headers = "udp4", 28
	}
	conn, err := net.ListenUDP(network, nil)
	if err != nil {
		return nil, err
	}
	return &echoer{conn: conn, to: to, key: key, headers: headers, buf: make([]byte, maxPacket),
		fragments: forbidFragments(conn, to.Addr().Is4())}, nil
}

// send sends an echo in an IP packet of the given size, or of the smallest possible size. An echo
// that this host's own interface or firewall refuses counts as lost.
func (e *echoer) send(kind byte, size int) (seq int, err error) {
	b := e.buf[:max(size-e.headers, echoBytes)]
	clear(b)
	copy(b, echoMagic)
	b[kindAt] = kind
	copy(b[ticketAt:sequenceAt], e.key)
	seq = len(e.echoes)
	binary.LittleEndian.PutUint64(b[sequenceAt:], uint64(seq))
	e.echoes = append(e.echoes, echo{sent: time.Now()})
	_, err = e.conn.WriteToUDPAddrPort(b, e.to)
	if errors.Is(err, syscall.EMSGSIZE) || errors.Is(err, syscall.EPERM) || errors.Is(err, syscall.ENOBUFS) {
		err = nil
	}
	return seq, err
}

// await receives replies until echo seq has one, or the wait is over.
func (e *echoer) await(ctx context.Context, seq int, wait time.Duration) (answered bool, err error) {
	if err := e.conn.SetReadDeadline(time.Now().Add(wait)); err != nil {
		return false, err
	}
	for !e.echoes[seq].answered {
		n, err := e.conn.Read(e.buf)
		now, b := time.Now(), e.buf[:max(n, 0)]
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return false, ctx.Err()
		} else if err != nil {
			return false, err
		}
		if !IsEcho(b) || b[kindAt] != answer || !bytes.Equal(b[ticketAt:sequenceAt], e.key) {
			continue
		}
		if i := binary.LittleEndian.Uint64(b[sequenceAt:]); i < uint64(len(e.echoes)) && !e.echoes[i].answered {
			x := &e.echoes[i]
			x.answered, x.rtt = true, now.Sub(x.sent)
			x.theirs = time.Unix(0, int64(binary.LittleEndian.Uint64(b[timeAt:])))
		}
	}
	return true, ctx.Err()
}

var errSilent = errors.New("no echo was answered")

// reach sends small echoes until one of them is answered.
func (e *echoer) reach(ctx context.Context, limit time.Duration) error {
	first := len(e.echoes)
	for began := time.Now(); time.Since(began) < limit; {
		seq, err := e.send(askShort, 0)
		if err == nil {
			_, err = e.await(ctx, seq, resendAfter)
		}
		if err != nil || slices.ContainsFunc(e.echoes[first:], func(x echo) bool { return x.answered }) {
			return err
		}
	}
	return errSilent
}

// passes reports whether a packet of the given size gets through. A timeout would mistake a busy
// node for a narrow path. So a small echo follows each large one, and the large one is lost only if
// the small one is answered without it.
func (e *echoer) passes(ctx context.Context, kind byte, size int) (bool, error) {
	for range sizeTries {
		seq, err := e.send(kind, size)
		if err == nil {
			err = e.reach(ctx, MaxLimit)
		}
		if err != nil {
			return false, err
		}
		if ok, err := e.await(ctx, seq, reorderWait); ok || err != nil {
			return ok, err
		}
	}
	return false, nil
}

// largest finds the largest packet that gets through, up to the given size, by bisection.
func (e *echoer) largest(ctx context.Context, kind byte, most int) (int, error) {
	good, bad := e.headers+echoBytes, most+1
	for size := most; bad-good > 1; size = (good + bad) / 2 {
		switch ok, err := e.passes(ctx, kind, size); {
		case err != nil:
			return 0, err
		case ok:
			good = size
		default:
			bad = size
		}
	}
	return good, nil
}
