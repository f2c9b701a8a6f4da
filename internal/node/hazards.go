package node

import (
	"fmt"
	"slices"

	"github.com/btrlog/btrlog/internal/base/hazard"
	"github.com/btrlog/btrlog/internal/node/datadir"
	"github.com/btrlog/btrlog/internal/ops/doctor"
)

// hazardCheck keeps a node from beginning on a set-up that would lose data. What has served before
// goes on, because it may hold records that exist nowhere else. Its hazards become findings.
type hazardCheck struct {
	cfg   *Config
	dir   *datadir.Set
	found []hazard.Found // complete once the node serves
}

// checkDirs must run before the directories get their identity.
func (c *hazardCheck) checkDirs() error {
	if doubt := c.cfg.HostDoubt; doubt.Name != "" {
		c.note(doubt)
	}
	for _, dir := range c.dir.Working() {
		if err := c.judge(doctor.DataHazards(dir), !Claimed(dir)); err != nil {
			return err
		}
	}
	return nil
}

// checkStore must run after the store's self-test, and before the node joins or founds a cluster.
func (c *hazardCheck) checkStore() error {
	return c.judge(doctor.StoreHazards(c.cfg.Store), c.dir.Cluster == 0)
}

func (c *hazardCheck) judge(found []hazard.Found, isNew bool) error {
	for _, f := range found {
		switch {
		case !c.cfg.Refuse.Has(f.Name), slices.Contains(c.found, f):
		case isNew:
			return fmt.Errorf("node: %s; %s", f.Why, f.Name.Advice())
		default:
			c.note(f)
		}
	}
	return nil
}

func (c *hazardCheck) note(f hazard.Found) {
	c.found = append(c.found, f)
	c.cfg.Logger.Warn("the node's set-up is unsafe", "reason", f.Why, "next_step", f.Advice())
}
