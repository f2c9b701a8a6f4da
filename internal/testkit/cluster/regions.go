package cluster

import (
	"testing"

	"github.com/btrlog/btrlog"
)

// NewRegions starts clusters of three nodes without credentials, which one client can all reach.
func NewRegions(t *testing.T, count int) (regions []*Cluster) {
	t.Helper()
	const portsPerCluster = 2000
	network := networkForClock()
	for i := range count {
		c := New(t)
		c.CA = nil
		c.Configure = OneShard
		c.network = network
		c.portOffset = i * portsPerCluster
		for _, name := range Three {
			c.Start(name)
		}
		regions = append(regions, c)
	}
	return regions
}

// Listed returns the entry by which a client reaches the cluster through its running nodes.
func (c *Cluster) Listed(name string) btrlog.Cluster {
	entry := btrlog.Cluster{Name: name, Credentials: c.Admin()}
	for node := range c.Ports {
		entry.Nodes = append(entry.Nodes, c.Address(node))
	}
	return entry
}

// Listing makes [Cluster.Client] list the given clusters.
func Listing(clusters ...btrlog.Cluster) func(*btrlog.Config) {
	return func(cfg *btrlog.Config) {
		cfg.Store = nil
		cfg.Credentials = btrlog.Credentials{}
		cfg.Clusters = clusters
	}
}
