package cluster

import (
	"context"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/base/slowlock"
	"github.com/btrlog/btrlog/internal/network/hostnet"
	"github.com/btrlog/btrlog/internal/testkit/memnet"
	"github.com/btrlog/btrlog/internal/testkit/testport"
)

// This file runs clusters on the clock of the world; see docs/TESTING.md. There a timer costs no
// real time, and a busy machine cannot make it fire early.

const clientAddress = "127.0.1.1:0"

// Simulate runs a test whose clusters have a simulated clock and a network in memory. The test must
// not call Parallel or Run, and the TestMain of its package must call planted.SimulatedMain.
func Simulate(t *testing.T, test func(*testing.T)) {
	t.Helper()
	if !slowlock.LetsTimePass {
		t.Parallel()
		test(t)
		return
	}
	InBubble(t, t.Name, func(t *testing.T) {
		// The clock stops with the test, but idle connections still have timers then.
		t.Cleanup(func() { <-time.After(time.Hour) })
		test(t)
	})
}

func networkForClock() *memnet.Network {
	if slowlock.LetsTimePass {
		return memnet.New()
	}
	return nil
}

// on returns a context for a process that has the host of an address.
func (c *Cluster) on(ctx context.Context, address string) context.Context {
	if c.network == nil {
		return ctx
	}
	return hostnet.With(ctx, c.network.Host(netip.MustParseAddrPort(address).Addr()))
}

// Network returns the network of a cluster on the simulated clock. A test that needs it belongs in
// a file with the build tag btrlog_synctest, because the race detector runs on real sockets.
func (c *Cluster) Network() *memnet.Network { return c.network }

// DialContext connects over the cluster's network.
func (c *Cluster) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	if n := hostnet.Of(c.on(ctx, clientAddress)); n != nil {
		return n.DialContext(ctx, network, address)
	}
	return new(net.Dialer).DialContext(ctx, network, address)
}

func (c *Cluster) reservePort() int {
	if c.network != nil {
		const first, perNode = 4000, 100 // each shard has a port
		return first + c.portOffset + perNode*len(c.Ports)
	}
	port, release := testport.Reserve(c.tb)
	c.releases = append(c.releases, release)
	return port
}
