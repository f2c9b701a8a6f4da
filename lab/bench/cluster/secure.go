package cluster

import (
	"bytes"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
)

// InCA returns a path in the CA directory of a secure cluster.
func (c *Cluster) InCA(path ...string) string {
	return filepath.Join(c.Dir, "ca", filepath.Join(path...))
}

// Authority runs a 'btrlog cert' or 'btrlog token' command on the cluster's CA.
func (c *Cluster) Authority(args ...string) error { return c.command(append(args, "--ca", c.InCA())) }

// Administer runs a command that changes the cluster, such as 'btrlog tenant set'.
func (c *Cluster) Administer(args ...string) error {
	return c.command(append(args, "--store", c.StoreURL(), "--credentials", c.InCA("admin")))
}

func (c *Cluster) command(args []string) error {
	if out, err := exec.Command(c.cfg.Binary, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("btrlog %s: %w: %s", strings.Join(args, " "), err, bytes.TrimSpace(out))
	}
	return nil
}

func (c *Cluster) issueToNodes() error {
	if err := c.Authority("cert", "init"); err != nil {
		return err
	}
	args := []string{"cert", "issue"}
	for i := range c.cfg.Nodes {
		args = append(args, "--node", nodeName(i))
	}
	return c.Authority(args...)
}

// Tenant owns the logs of a secure cluster, so their names must begin with it and a dot.
const Tenant = "bench"

// admitTenant issues the clients' certificate. Their quota is never reached, but a measurement
// includes the cost of counting.
func (c *Cluster) admitTenant() error {
	if err := c.Administer("tenant", "set", Tenant, "--appends", "100000000", "--bytes", "100GiB"); err != nil {
		return err
	}

	// A running node would apply the quota only after a delay.
	for i := range c.Nodes {
		c.KillNode(i)
		if err := c.StartNode(i); err != nil {
			return err
		}
	}

	c.Credentials = c.InCA("clients", Tenant)
	return c.Authority("cert", "issue", "--client", Tenant, "--tenant", Tenant)
}

func nodeName(i int) string { return fmt.Sprintf("n%d", i+1) }
