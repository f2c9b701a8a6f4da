package pgtest

import (
	"context"
	"fmt"
	"io"
	"math"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/objstore"
)

// Link forwards TCP and UDP from its own port to another one. While the link is cut, it delivers
// nothing, not even the closing of a connection. That is how a partition or a hung process looks to
// a peer.
type Link struct {
	Port int

	target string
	budget atomic.Int64 // the TCP bytes that remain until the link is cut
	oneWay atomic.Bool
	noTCP  atomic.Bool
	work   sync.WaitGroup
}

// NewLink starts a link to a port on 127.0.0.1. The link closes when the test ends.
func NewLink(t testing.TB, to int) *Link {
	t.Helper()
	port, err := FreePort()
	Check(t, err)
	return newLink(t, "127.0.0.1:", port, to)
}

func newLink(t testing.TB, host string, port, to int) *Link {
	t.Helper()
	l := &Link{Port: port, target: loopback(to)}
	l.Mend()
	tcp, err := net.Listen("tcp", fmt.Sprint(host, port))
	Check(t, err)
	udp, err := net.ListenPacket("udp", fmt.Sprint(host, port))
	Check(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	l.work.Go(func() { l.forwardTCP(ctx, tcp) })
	l.work.Go(func() { l.forwardUDP(udp) })
	t.Cleanup(func() {
		cancel()
		_, _ = tcp.Close(), udp.Close()
		l.work.Wait()
	})
	return l
}

func loopback(port int) string { return fmt.Sprint("127.0.0.1:", port) }

// Cut interrupts the link.
func (l *Link) Cut() { l.CutAfter(0) }

// CutAfter interrupts the link once it has carried about n more bytes over TCP.
func (l *Link) CutAfter(n int64) { l.budget.Store(n) }

// CutReplies interrupts only the traffic that comes back from the target port.
func (l *Link) CutReplies() { l.oneWay.Store(true) }

// CutTCP interrupts TCP, but lets datagrams pass.
func (l *Link) CutTCP() { l.noTCP.Store(true) }

// Mend restores the link. TCP data that was sent while the link was cut now arrives late, but
// datagrams sent during that time are lost.
func (l *Link) Mend() {
	l.oneWay.Store(false)
	l.noTCP.Store(false)
	l.CutAfter(math.MaxInt64)
}

func (l *Link) repliesCut() bool { return l.isCut() || l.oneWay.Load() }

func (l *Link) isCut() bool { return l.budget.Load() <= 0 }

func (l *Link) forwardTCP(ctx context.Context, listener net.Listener) {
	for {
		near, err := listener.Accept()
		if err != nil {
			return
		}
		far, err := net.Dial("tcp", l.target)
		if err != nil {
			_ = near.Close()
			continue
		}
		l.work.Go(func() { l.copy(ctx, near, far, l.repliesCut) })
		l.work.Go(func() { l.copy(ctx, far, near, l.isCut) })
	}
}

func (l *Link) copy(ctx context.Context, to, from net.Conn, isCut func() bool) {
	defer to.Close()
	defer context.AfterFunc(ctx, func() { _, _ = to.Close(), from.Close() })()
	for buffer := make([]byte, 32<<10); ; {
		n, err := from.Read(buffer)
		for (isCut() || l.noTCP.Load()) && ctx.Err() == nil {
			<-time.After(20 * time.Millisecond)
		}
		l.budget.Add(-int64(n))
		if _, failed := to.Write(buffer[:n]); err != nil || failed != nil {
			return
		}
	}
}

func (l *Link) forwardUDP(near net.PacketConn) {
	peers := map[string]net.PacketConn{}
	target, _ := net.ResolveUDPAddr("udp", l.target)
	eachDatagram(near, l.isCut, func(request []byte, client net.Addr) {
		if peers[client.String()] == nil {
			far, err := net.ListenPacket("udp", loopback(0))
			if err != nil {
				return
			}
			peers[client.String()] = far
			l.work.Go(func() {
				eachDatagram(far, l.repliesCut, func(reply []byte, _ net.Addr) { _, _ = near.WriteTo(reply, client) })
			})
		}
		_, _ = peers[client.String()].WriteTo(request, target)
	})
	for _, far := range peers {
		_ = far.Close()
	}
}

func eachDatagram(c net.PacketConn, isCut func() bool, deliver func([]byte, net.Addr)) {
	for buffer := make([]byte, 64<<10); ; {
		n, from, err := c.ReadFrom(buffer)
		if err != nil {
			return
		}
		if !isCut() {
			deliver(buffer[:n], from)
		}
	}
}

// LinkedClient returns a new client that reaches each node through a link. Call it only once.
func (c *Cluster) LinkedClient(changes ...func(*btrlog.Config)) (*btrlog.Client, []*Link) {
	c.t.Helper()
	var links []*Link
	for _, n := range c.Nodes {
		// Only the host may differ, because a node tells its clients which port to use.
		links = append(links, newLink(c.t, detourHost, n.Port(), n.Port()))
	}
	return c.Client(append(changes, func(config *btrlog.Config) {
		config.Store, config.MaxDatagramBytes = detour{c.Store}, 1400
	})...), links
}

// detour changes the addresses that the nodes have registered in the store.
type detour struct{ *Store }

const detourHost = "127.0.0.2:"

func (d detour) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, objstore.Info, error) {
	if !strings.Contains(key, "nodes/") {
		return d.Store.Get(ctx, key, r)
	}
	body, info, err := objstore.ReadAll(ctx, d.Store, key, 1<<20)
	return io.NopCloser(strings.NewReader(strings.ReplaceAll(string(body), "127.0.0.1:", detourHost))), info, err
}
