//go:build btrlog_synctest

package timed_test

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth/authtest"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/memnet"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// withAndWithoutCredentials runs a test twice, each time on a cluster that has no nodes yet.
func withAndWithoutCredentials(t *testing.T, test func(*testing.T, *cluster.Cluster)) {
	for _, isSecure := range []bool{false, true} {
		t.Run(fmt.Sprint("credentials=", isSecure), func(t *testing.T) {
			cluster.Simulate(t, func(t *testing.T) {
				c := cluster.New(t)
				c.CA = nil
				if isSecure {
					c.CA = authtest.New()
				}
				test(t, c)
			})
		})
	}
}

// busyLogs are enough logs to use every shard, with records for datagrams and for both streams.
type busyLogs struct {
	t       *testing.T
	writers []*btrlog.Writer
}

func newBusyLogs(c *cluster.Cluster) busyLogs {
	for _, name := range cluster.Three {
		c.Start(name)
	}
	b := busyLogs{t: c.T}
	client := c.Client()
	for i := range 6 {
		name := fmt.Sprint("log-", i)
		c.Create(client, name, btrlog.LogOptions{})
		b.writers = append(b.writers, c.Writer(client, name))
	}
	return b
}

// slowestCommit commits a record of each size to each log, one after the other.
func (b busyLogs) slowestCommit(sizes ...int) (slowest time.Duration) {
	for _, w := range b.writers {
		for _, size := range sizes {
			began := time.Now()
			cluster.AppendSizes(cluster.Patient(b.t), b.t, w, size)
			cluster.Must(b.t, w.Sync(cluster.Patient(b.t), w.Info().Next-1))
			slowest = max(slowest, time.Since(began))
		}
	}
	return slowest
}

// prompt leaves room for a few round trips, and for no timeout.
const prompt = 20 * memnet.Delay

func TestSilentConnectionsAreReplacedWithinAMinute(t *testing.T) {
	withAndWithoutCredentials(t, func(t *testing.T, c *cluster.Cluster) {
		logs := newBusyLogs(c)
		sizes := []int{100, 4000, 140 << 10}
		logs.slowestCommit(sizes...)
		<-time.After(5 * time.Second) // the nodes connect to each other
		logs.slowestCommit(sizes...)

		c.Network().Silence()
		began := time.Now()
		if logs.slowestCommit(sizes...) <= prompt {
			t.Fatal("the silence has delayed no commit")
		}
		for time.Since(began) < 50*time.Second {
			logs.slowestCommit(sizes...)
			<-time.After(5 * time.Second)
		}
		logs.slowestCommit(sizes...)

		byHTTP := c.ByHTTP()
		if took := logs.slowestCommit(sizes...); took > prompt || c.ByHTTP() != byHTTP {
			t.Errorf("after %v, a commit takes %v, and %d go by HTTP", time.Since(began), took, c.ByHTTP()-byHTTP)
		}
		for name, n := range c.Nodes {
			for _, peer := range n.Status().Peers {
				if peer.Problem != "" {
					t.Errorf("%s does not reach %s: %s", name, peer.Node, peer.Problem)
				}
			}
		}
	})
}

func TestMappedPortsAreAsFastAsEqualOnes(t *testing.T) {
	withAndWithoutCredentials(t, func(t *testing.T, c *cluster.Cluster) {
		c.Configure = func(cfg *node.Config) {
			inner := netip.MustParseAddrPort(cfg.Listen)
			shifted := func(by int) netip.AddrPort { return netip.AddrPortFrom(inner.Addr(), inner.Port()+uint16(by)) }
			const distance = 1000
			cfg.Advertise = shifted(distance).String()
			for shard := range cfg.Shards {
				c.Network().Publish(shifted(shard), shifted(distance+shard))
			}
		}
		logs := newBusyLogs(c)
		logs.slowestCommit(100, 4000, 100, 4000)

		byHTTP := c.ByHTTP()
		if took := logs.slowestCommit(100, 4000); took > prompt || c.ByHTTP() != byHTTP {
			t.Errorf("a commit takes %v, and %d go by HTTP", took, c.ByHTTP()-byHTTP)
		}
	})
}

func TestANodeThatHasLostItsNameIsNotReady(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, "n1")
		isReady := func(name string) bool {
			return cluster.Total(c.Nodes[name].Metrics(), "btrlog_node_ready", "") == 1
		}
		c.Configure = func(cfg *node.Config) {
			cfg.ID = "n1"
			cfg.Listen = "127.0.0.2:4460"
		}
		c.Network().SetCuts(func(a, b netip.Addr) bool { return a != b })
		c.Start("clone")
		wait.For(t, "n1 not to be ready", func() bool { return !isReady("n1") })

		<-time.After(3 * time.Minute) // renewals must not take the name back
		if isReady("n1") || !isReady("clone") || c.Nodes["n1"].Healthy() != nil {
			t.Errorf("n1 is ready: %v; the clone: %v; n1's health: %v", isReady("n1"), isReady("clone"),
				c.Nodes["n1"].Healthy())
		}
	})
}
