// Package cluster runs log nodes as processes for the benchmarks. It normally runs the btrlog
// binary. To inject disk latency, it runs an equivalent node whose file system delays writes (see
// Jitter).
package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/bench/network"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst/vfs"
	"github.com/btrlog/btrlog/objstore"
	_ "github.com/btrlog/btrlog/objstore/localdir" // file://
)

// Config describes a cluster.
type Config struct {
	// Binary is the path of the btrlog binary. Nodes with Jitter do not use it.
	Binary string
	// Dir is where the cluster's directory is created. It should be on the device under test.
	Dir   string
	Nodes int
	// Jitter applies to all nodes. Node i uses the seed Seed + i.
	Jitter Jitter
	// RTT, if not empty, is the injected round-trip time between the client and each node.
	RTT []time.Duration
	// Flags are extra arguments for the btrlog binary.
	Flags []string
	// NodeFlags, if not nil, returns more arguments for node i. It cannot be combined with Jitter.
	NodeFlags func(i int) []string
	// Secure gives the nodes certificates. Clients then need credentials; see Cluster.Credentials.
	// Secure cannot be combined with Jitter.
	Secure bool
	// Stderr receives the nodes' messages. Nil means os.Stderr.
	Stderr *os.File
}

// Cluster is a set of running nodes.
type Cluster struct {
	// ClientProgram is the program that client processes run. If it is empty, this program is used.
	ClientProgram string
	// Credentials is the credentials directory for client processes that are started from now on.
	Credentials string

	cfg    Config
	dir    string
	nodes  []*member
	relays []*relay
}

type member struct {
	id      string
	address string
	args    []string
	process *load.Process // nil: killed
	spent   time.Duration // CPU time of processes that are gone
}

// Start starts the nodes.
func Start(cfg Config) (*Cluster, error) {
	dir, err := os.MkdirTemp(cfg.Dir, "btrlog-bench-")
	if err == nil {
		dir, err = filepath.Abs(dir) // it becomes part of a URL
	}
	if err != nil {
		return nil, err
	}
	c := &Cluster{cfg: cfg, dir: dir}
	if cfg.Secure {
		if err := c.issueToNodes(); err != nil {
			return nil, errors.Join(err, c.Stop())
		}
	}
	for range cfg.Nodes {
		if err := c.AddNode(); err != nil {
			return nil, errors.Join(err, c.Stop())
		}
	}
	return c, nil
}

// AddNode starts one more node. A secure cluster has certificates only for its first nodes.
func (c *Cluster) AddNode() error {
	cfg, i := &c.cfg, len(c.nodes)
	m := &member{id: nodeName(i)}
	number, err := network.FreePort()
	if err != nil {
		return err
	}
	port := strconv.Itoa(number)
	listen := net.JoinHostPort("127.0.0.1", port)
	m.address = listen
	j := cfg.Jitter
	j.Seed += uint64(i)
	m.args = []string{
		"node", "--id", m.id, "--dir", c.DataDir(i),
		"--store", c.StoreURL(), "--json", "--listen", listen,
	}
	if cfg.Jitter.Mean > 0 {
		text, err := json.Marshal(j)
		if err != nil {
			return err
		}
		m.args = []string{NodeRole, m.id, c.DataDir(i), c.StoreURL(), listen, string(text)}
	} else {
		m.args = append(m.args, cfg.Flags...)
	}
	if cfg.NodeFlags != nil {
		m.args = append(m.args, cfg.NodeFlags(i)...)
	}
	if cfg.Secure {
		m.args = append(m.args, "--credentials", c.InCA("nodes", m.id))
	}
	if i < len(cfg.RTT) {
		r, err := newRelay(net.JoinHostPort(fmt.Sprintf("127.0.1.%d", i+1), port), listen, cfg.RTT[i]/2)
		if err != nil {
			return err
		}
		c.relays = append(c.relays, r)
		m.args = append(m.args, "--advertise", r.front.LocalAddr().String())
	}
	c.nodes = append(c.nodes, m)
	return c.StartNode(i)
}

// NodeName returns the name of node i.
func (c *Cluster) NodeName(i int) string { return c.nodes[i].id }

// DataDir returns the data directory of node i.
func (c *Cluster) DataDir(i int) string { return filepath.Join(c.dir, nodeName(i)) }

// StoreURL returns the URL of the object store.
func (c *Cluster) StoreURL() string { return "file://" + filepath.Join(c.dir, "store") }

// Addresses returns the nodes' own addresses, which bypass any injected round-trip time.
func (c *Cluster) Addresses() (addresses []string) {
	for _, m := range c.nodes {
		addresses = append(addresses, m.address)
	}
	return addresses
}

// Client starts a client process. The names of its logs begin with prefix.
func (c *Cluster) Client(cpus, prefix string, quorum int, durability string) (*load.Client, error) {
	return c.BatchClient(cpus, prefix, quorum, durability, 0, 1)
}

// BatchClient is like Client, but also sets the append window and the records per batch. A window
// of 0 selects the default.
func (c *Cluster) BatchClient(
	cpus, prefix string, quorum int, durability string, window, batch int,
) (*load.Client, error) {
	words := []string{c.StoreURL(), prefix, strconv.Itoa(c.cfg.Nodes), strconv.Itoa(quorum), durability,
		strconv.Itoa(window), strconv.Itoa(batch)}
	if c.Credentials != "" {
		words = append(words, c.Credentials)
	}
	if c.ClientProgram != "" {
		return load.StartClientOf(c.ClientProgram, Kind, cpus, words...)
	}
	return load.StartClient(Kind, cpus, words...)
}

// StartNode starts node i, which must not be running.
func (c *Cluster) StartNode(i int) error {
	m, program := c.nodes[i], c.cfg.Binary
	if m.args[0] == NodeRole {
		var err error
		if program, err = os.Executable(); err != nil {
			return err
		}
	}
	p, err := load.Start(cmp.Or(c.cfg.Stderr, os.Stderr), "", nil, program, m.args...)
	if err != nil {
		return err
	}
	if _, err := p.Line(); err != nil {
		p.Kill()
		return fmt.Errorf("node %s: %w", m.id, err)
	}
	m.process = p
	return nil
}

// KillNode sends SIGKILL to node i.
func (c *Cluster) KillNode(i int) {
	m := c.nodes[i]
	m.spent += m.process.CPUTime()
	m.process.Kill()
	m.process = nil
}

// StopNode shuts node i down in order.
func (c *Cluster) StopNode(i int) {
	m := c.nodes[i]
	m.spent += m.process.CPUTime()
	m.process.Stop()
	m.process = nil
}

// CPUTime returns the total CPU time of all nodes.
func (c *Cluster) CPUTime() (sum time.Duration) {
	for _, m := range c.nodes {
		sum += m.spent
		if m.process != nil {
			sum += m.process.CPUTime()
		}
	}
	return sum
}

// Pids returns the process IDs of the running nodes.
func (c *Cluster) Pids() (pids []int) {
	for _, m := range c.nodes {
		if m.process != nil {
			pids = append(pids, m.process.Cmd.Process.Pid)
		}
	}
	return pids
}

// Stop stops the nodes and removes the directory.
func (c *Cluster) Stop() error {
	for _, m := range c.nodes {
		if m.process != nil {
			m.process.Stop()
		}
	}
	for _, r := range c.relays {
		r.close()
	}
	return os.RemoveAll(c.dir)
}

// NodeRole is the command-line argument that makes a process run as a node with jitter.
const NodeRole = "jitter-node"

// ServeNode runs a node with jitter if args begins with NodeRole.
func ServeNode(args []string) (mine bool, err error) {
	if len(args) < 6 || args[0] != NodeRole {
		return false, nil
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	var j Jitter
	if err := json.Unmarshal([]byte(args[5]), &j); err != nil {
		return true, err
	}
	store, err := objstore.Open(ctx, args[3])
	if err != nil {
		return true, err
	}
	cfg := node.Config{
		ID:     protocol.NodeID(args[1]),
		Dir:    args[2],
		Store:  store,
		Listen: args[4],
		FS:     newJitterFS(vfs.OS, j),
		Logger: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError})),
	}
	if len(args) == 8 {
		cfg.Advertise = args[7]
	}
	n, err := node.Start(ctx, cfg)
	if err != nil {
		return true, errors.Join(err, store.Close())
	}
	fmt.Println(n.Address())
	go func() { // stop when the parent exits
		_, _ = io.Copy(io.Discard, os.Stdin)
		stop()
	}()
	return true, errors.Join(n.Wait(ctx), store.Close())
}
