package zones

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/btrlog/btrlog/torture/fabric"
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
	// Flags, if not nil, returns extra arguments for a node.
	Flags func(*Host) []string
}

// Cluster is a set of running nodes and the network between them. It is not safe for concurrent
// use.
type Cluster struct {
	// Nodes lists the hosts of the nodes, ordered by name.
	Nodes []*Host
	// Clients has one host for clients in each zone.
	Clients map[string]*Host

	cfg   Config
	dir   string
	hosts []*Host
	dark  map[string]bool
	sw    *fabric.Switch
}

// Start builds the network and starts the nodes. The caller must stop the cluster.
func Start(cfg Config) (*Cluster, error) {
	if min(cfg.Zones, cfg.NodesPerZone) < 1 || max(cfg.Zones, cfg.NodesPerZone) > 9 {
		return nil, fmt.Errorf("%d zones with %d nodes each; both must be 1 to 9", cfg.Zones, cfg.NodesPerZone)
	}
	dir, err := os.MkdirTemp(cfg.Dir, "btrlog-zones-")
	if err == nil {
		dir, err = filepath.Abs(dir) // it becomes part of a URL
	}
	if err != nil {
		return nil, err
	}
	c := &Cluster{Clients: map[string]*Host{}, cfg: cfg, dir: dir, dark: map[string]bool{}}
	for z := range cfg.Zones {
		for i := range cfg.NodesPerZone + 1 {
			zone := string(rune('a' + z))
			h := &Host{Name: fmt.Sprint(zone, i), Zone: zone, IP: fmt.Sprintf("10.214.%d.%d", z+1, 10+i),
				index: len(c.hosts)}
			if c.hosts = append(c.hosts, h); i == 0 {
				c.Clients[zone] = h
			} else {
				c.Nodes = append(c.Nodes, h)
			}
		}
	}
	if err := c.start(); err != nil {
		return nil, errors.Join(err, c.Stop())
	}
	return c, nil
}

func (c *Cluster) start() (err error) {
	var taps []fabric.Tap
	for _, h := range c.hosts {
		if err := h.enter(); err != nil {
			return err
		}
		own, err := h.connect(c.hosts)
		if err != nil {
			return err
		}
		taps = append(taps, own...)
	}
	if c.sw, err = fabric.Start(fabric.New(1, len(taps), fabric.Conditions{}), taps); err != nil {
		return err
	}
	c.setLinks()
	for _, h := range c.Nodes {
		if err := c.StartNode(h); err != nil {
			return err
		}
	}
	return nil
}

// StoreURL returns the URL of the object store.
func (c *Cluster) StoreURL() string { return "file://" + filepath.Join(c.dir, "store") }

// Node returns the host of the named node, or nil.
func (c *Cluster) Node(name string) *Host {
	if i := slices.IndexFunc(c.Nodes, func(h *Host) bool { return h.Name == name }); i >= 0 {
		return c.Nodes[i]
	}
	return nil
}

// Address returns the host:port of the host's node.
func (h *Host) Address() string { return h.IP + ":4460" }

// DataDir returns the data directory of a node.
func (c *Cluster) DataDir(h *Host) string { return filepath.Join(c.dir, h.Name) }

// StartNode starts a node that is not running, and waits until it serves.
func (c *Cluster) StartNode(h *Host) error {
	args := []string{"node", "--id", h.Name, "--zone", h.Zone, "--host-id", h.Name, "--dir", c.DataDir(h),
		"--store", c.StoreURL(), "--listen", h.Address(), "--insecure", "--json"}
	if c.cfg.Flags != nil {
		args = append(args, c.cfg.Flags(h)...)
	}
	p, err := h.Start(c.cfg.Binary, args...)
	if err != nil {
		return err
	}
	if _, err := p.Line(); err != nil {
		p.Kill()
		return fmt.Errorf("node %s: %w", h.Name, err)
	}
	h.node = p
	return nil
}

// KillNode sends SIGKILL to a node, if it is running.
func (c *Cluster) KillNode(h *Host) {
	if h.node != nil {
		h.node.Kill()
		h.node = nil
	}
}

// Stop kills the nodes, stops the switch and removes the directory.
func (c *Cluster) Stop() error {
	for _, h := range c.Nodes {
		c.KillNode(h)
	}
	if c.sw != nil {
		c.sw.Close()
	}
	return os.RemoveAll(c.dir)
}
