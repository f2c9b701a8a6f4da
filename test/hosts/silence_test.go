//go:build hosts && linux

package hosts

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth/authtest"
	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/lab/rig/bucket"
	"github.com/btrlog/btrlog/lab/rig/firewall"
	"github.com/btrlog/btrlog/lab/rig/process"
)

func TestMain(m *testing.M) {
	defer build.Cleanup()
	m.Run()
}

// The nodes share a zone and the client is in another, so one of them forwards to the others. The
// client reaches the store through them.
func TestSilentConnectionsToNodesAreReplaced(t *testing.T) {
	t.Parallel()
	for name, ca := range map[string]*authtest.CA{"plain": nil, "credentials": authtest.New()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := cluster.New(t)
			c.CA = ca
			for _, name := range cluster.Three {
				c.Zones[name] = "far"
				c.Start(name)
			}
			client := c.Client(func(cfg *btrlog.Config) {
				cfg.Store = nil
				cfg.Nodes = []string{c.Address("n1")}
				cfg.Zone = "near"
			})
			c.Create(client, "log", btrlog.LogOptions{})
			w := c.Writer(client, "log")
			r := c.Reader(c.Client(), "log")

			firewall.Outlast(t, slices.Collect(maps.Values(c.Ports)), func(ctx context.Context) error {
				_, err := client.Nodes(ctx)
				for _, size := range []int{100, 4000, 140 << 10} { // for a datagram and for both streams
					err = errors.Join(err, commitByTheUsualWay(ctx, c, w, size))
				}
				last := w.Info().Next - 1
				for _, readErr := range r.Scan(ctx, last, last) {
					err = errors.Join(err, readErr)
				}
				return errors.Join(err, unheardPeers(c))
			})
		})
	}
}

func commitByTheUsualWay(ctx context.Context, c *cluster.Cluster, w *btrlog.Writer, size int) error {
	const received = "btrlog_node_forwarded_received_total"
	forwarded := c.Total(received, "")
	byHTTP := c.ByHTTP()
	if err := w.Sync(ctx, cluster.AppendSizes(ctx, c.T, w, size)); err != nil {
		return err
	}

	switch {
	case c.ByHTTP() != byHTTP:
		return fmt.Errorf("%d bytes went by HTTP", size)
	case c.Total(received, "") == forwarded:
		return fmt.Errorf("%d bytes were not forwarded", size)
	}
	return nil
}

func unheardPeers(c *cluster.Cluster) (errs error) {
	for name, n := range c.Nodes {
		for _, peer := range n.Status().Peers {
			if peer.Problem != "" {
				errs = errors.Join(errs, fmt.Errorf("%s does not reach %s: %s", name, peer.Node, peer.Problem))
			}
		}
	}
	return errs
}

// The bucket speaks HTTP/1.1, so the node has a pool of connections to it.
func TestSilentConnectionsToABucketAreReplaced(t *testing.T) {
	t.Parallel()
	program, err := build.Program(build.OnlyS3)
	cluster.Must(t, err)
	b := bucket.New(t)
	b.Set(bucket.Fault{Delay: 30 * time.Millisecond})
	n := process.Node{Program: program, ID: "n1", Dir: t.TempDir(), Store: b.URL(""), Env: bucket.Env,
		Flags: []string{"--segment-file", "20MiB"}}
	n.MustStart(t)

	client, err := btrlog.Connect(cluster.Patient(t), btrlog.Config{Nodes: []string{n.Address}})
	cluster.Must(t, err)
	defer func() { cluster.Must(t, client.Close()) }()

	_, endpoint, _ := strings.Cut(b.URL(""), "http://")
	created := 0
	firewall.Outlast(t, []int{int(netip.MustParseAddrPort(endpoint).Port())}, func(ctx context.Context) error {
		created++
		_, err := client.Create(ctx, fmt.Sprint("log-", created), btrlog.LogOptions{Replicas: 1})
		return err
	})
}
