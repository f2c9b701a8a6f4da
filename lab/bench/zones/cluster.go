// Package zones runs a cluster in several zones on one machine. It needs root, /dev/net/tun and
// iproute2.
//
// Every node, and one client host in each zone, is a host of a fabric.Network. The object store is
// a directory.
package zones

import (
	"context"
	"fmt"
	"time"

	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/drills/torture/fabric"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// Config describes a cluster.
type Config struct {
	// Binary is the path of the btrlog binary.
	Binary string
	// Dir is where the cluster's directory is created. Empty means the temporary directory.
	Dir string
	// Zones is the number of zones, 1 to 9. They are named a, b, c and so on. Each has NodesPerZone
	// nodes, 1 to 9, named a1, a2 and so on.
	Zones, NodesPerZone int
	// Between is the round trip between zones, and Inside is the round trip within a zone.
	Between, Inside time.Duration
}

// Cluster is a set of running nodes and the network between them. It is not safe for concurrent
// use.
type Cluster struct {
	*cluster.Cluster
	// Hosts lists the hosts of the nodes, ordered by name.
	Hosts []*fabric.Host
	// Clients has one host for clients in each zone.
	Clients map[string]*fabric.Host

	cfg Config
	net *fabric.Network
}

// Start builds the network and starts the nodes. The caller must stop the cluster.
func Start(cfg Config) (_ *Cluster, err error) {
	if min(cfg.Zones, cfg.NodesPerZone) < 1 || max(cfg.Zones, cfg.NodesPerZone) > 9 {
		return nil, fmt.Errorf("%d zones with %d nodes each; both must be 1 to 9", cfg.Zones, cfg.NodesPerZone)
	}
	c := &Cluster{Clients: map[string]*fabric.Host{}, cfg: cfg}
	var hosts []*fabric.Host
	for z := range cfg.Zones {
		for i := range cfg.NodesPerZone + 1 {
			zone := string(rune('a' + z))
			h := &fabric.Host{Name: fmt.Sprint(zone, i), Zone: zone, IP: fmt.Sprintf("10.214.%d.%d", z+1, 10+i)}
			if hosts = append(hosts, h); i == 0 {
				c.Clients[zone] = h
			} else {
				c.Hosts = append(c.Hosts, h)
			}
		}
	}
	if c.net, err = fabric.Connect(context.Background(), 1, hosts); err != nil {
		return nil, err
	}
	c.setLinks()
	c.Cluster, err = cluster.Start(cluster.Config{Binary: cfg.Binary, Dir: cfg.Dir, Nodes: len(c.Hosts),
		Configure: c.place})
	if err != nil {
		c.net.Close()
		return nil, err
	}
	return c, nil
}

// place puts node i on its host.
func (c *Cluster) place(i int, n *process.Node) {
	h := c.Hosts[i]
	n.ID, n.Listen, n.Options.Launch = h.Name, h.Address(), h.Launch
	n.Flags = append(n.Flags, "--zone", h.Zone, "--host-id", h.Name, "--insecure")
}

// Stop kills the nodes, stops the switch and removes the directory.
func (c *Cluster) Stop() error {
	defer c.net.Close()
	return c.Cluster.Stop()
}

func (c *Cluster) setLinks() {
	for _, from := range c.net.Hosts {
		for _, to := range c.net.Hosts {
			link := fabric.Conditions{Delay: c.cfg.Inside / 2}
			if from.Zone != to.Zone {
				link.Delay = c.cfg.Between / 2
			}
			c.net.Set(from, to, link)
		}
	}
}
