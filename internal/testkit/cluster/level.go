package cluster

import (
	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/internal/testkit/oldlevel"
)

// SetLevel is [oldlevel.Set], and returns the cluster's id.
func (c *Cluster) SetLevel(level release.Level) (id uint64) {
	ctx := Patient(c.T)
	Must(c.T, oldlevel.Set(ctx, c.NodeStore, c.Root, int(level)))
	record, err := c.Catalog().LoadCluster(ctx)
	Must(c.T, err)
	return record.ID
}
