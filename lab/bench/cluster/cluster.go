// Package cluster runs log nodes as processes for the benchmarks. It normally runs the btrlog
// binary. To inject disk latency, it runs an equivalent node whose file system delays writes (see
// Jitter).
package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/node/engine"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/bench/network"
	"github.com/btrlog/btrlog/lab/rig/process"
	"github.com/btrlog/btrlog/lst/vfs"
	"github.com/btrlog/btrlog/objstore"
	_ "github.com/btrlog/btrlog/objstore/localdir" // file://
)

// Config describes a cluster.
type Config struct {
	// Binary is the path of the btrlog binary; empty means that it is built.
	Binary string
	// Dir is where the cluster's directory is created. It should be on the device under test.
	Dir   string
	Nodes int
	// Jitter applies to all nodes. Node i uses the seed Seed + i.
	Jitter Jitter
	// Engine is the nodes' --engine; empty means the default.
	Engine engine.Kind
	// RTT, if not empty, is the injected round-trip time between the client and each node.
	RTT []time.Duration
	// Flags are extra arguments for the btrlog binary.
	Flags []string
	// Configure, if not nil, may change node i before its first start.
	Configure func(i int, n *process.Node)
	// Store is the URL of the object store. Empty means a directory of the cluster.
	Store string
	// Secure gives certificates to the nodes and to the clients of Tenant; see Cluster.Credentials.
	// Secure cannot be combined with Jitter.
	Secure bool
}

// Cluster is a set of running nodes.
type Cluster struct {
	process.Group
	// Credentials is the directory of the clients' credentials, if the cluster is secure.
	Credentials string

	cfg    Config
	relays []*relay
	spent  time.Duration // CPU time of processes that are gone
}

// Flag defines the -btrlog flag. Pass the same pointer to Build.
func Flag(f *flag.FlagSet, binary *string) {
	f.StringVar(binary, "btrlog", "", "path of the btrlog binary (default: build it)")
}

// Build builds btrlog if the path is empty. The program must end with build.Cleanup.
func Build(binary *string) error {
	if *binary != "" {
		return nil
	}
	fmt.Fprintln(os.Stderr, "building btrlog; -btrlog names a binary instead")
	return network.Outside(func() (err error) { // modules may have to be fetched
		*binary, err = build.Program(build.Full)
		return err
	})
}

// Start starts the nodes.
func Start(cfg Config) (*Cluster, error) {
	if err := Build(&cfg.Binary); err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp(cfg.Dir, "btrlog-bench-")
	if err == nil {
		dir, err = filepath.Abs(dir) // it becomes part of a URL
	}
	if err != nil {
		return nil, err
	}
	c := &Cluster{cfg: cfg}
	c.Group = process.Group{Program: cfg.Binary, Dir: dir, Store: cfg.Store,
		Flags: append([]string{"--json"}, cfg.Flags...), Configure: c.configure}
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
	if cfg.Secure {
		if err := c.admitTenant(); err != nil {
			return nil, errors.Join(err, c.Stop())
		}
	}
	return c, nil
}

func (c *Cluster) configure(i int, n *process.Node) {
	n.Prepare = func(cmd *exec.Cmd) {
		cmd.Stderr = os.Stderr
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	}
	if c.cfg.Secure {
		n.Flags = append(n.Flags, "--credentials", c.InCA("nodes", n.ID))
	}
	if c.cfg.Engine != "" {
		n.Flags = append(n.Flags, "--engine", string(c.cfg.Engine))
	}
	if c.cfg.Configure != nil {
		c.cfg.Configure(i, n)
	}
}

// AddNode starts one more node. A secure cluster has certificates only for its first nodes.
func (c *Cluster) AddNode() error {
	i := len(c.Nodes)
	n, err := c.Add()
	if err != nil {
		return err
	}
	advertise := ""
	if i < len(c.cfg.RTT) {
		advertise = strings.Replace(n.Listen, "127.0.0.1", fmt.Sprint("127.0.1.", i+1), 1)
		r, err := newRelay(advertise, n.Listen, c.cfg.RTT[i]/2)
		if err != nil {
			return err
		}
		c.relays, n.Flags = append(c.relays, r), append(n.Flags, "--advertise", advertise)
	}
	if j := (slowDisk{c.cfg.Jitter, c.cfg.Engine}); j.Mean > 0 || j.Constant > 0 {
		j.Seed += uint64(i)
		text, err := json.Marshal(j)
		if err != nil {
			return err
		}
		if n.Program, err = os.Executable(); err != nil {
			return err
		}
		n.Args = []string{NodeRole, n.ID, n.Dir, n.Store, n.Listen, string(text), advertise}
	}
	return c.StartNode(i)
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
	return load.StartClient(Kind, cpus, words...)
}

// StartNode starts node i, which must not be running.
func (c *Cluster) StartNode(i int) error { return c.Nodes[i].Start(context.Background()) }

// KillNode sends SIGKILL to node i.
func (c *Cluster) KillNode(i int) {
	c.spent += load.CPUTime(c.Nodes[i].Pid)
	c.Nodes[i].Kill()
}

// StopNode shuts node i down in order.
func (c *Cluster) StopNode(i int) error {
	c.spent += load.CPUTime(c.Nodes[i].Pid)
	return c.Nodes[i].Stop()
}

// CPUTime returns the total CPU time of all nodes.
func (c *Cluster) CPUTime() time.Duration {
	sum := c.spent
	for _, pid := range c.Pids() {
		sum += load.CPUTime(pid)
	}
	return sum
}

// Pids returns the process IDs of the running nodes.
func (c *Cluster) Pids() (pids []int) {
	for _, n := range c.Running() {
		pids = append(pids, n.Pid)
	}
	return pids
}

// Stop kills the nodes and removes the directory.
func (c *Cluster) Stop() error {
	c.Close()
	for _, r := range c.relays {
		r.close()
	}
	return os.RemoveAll(c.Dir)
}

// NodeRole is the command-line argument that makes a process run as a node with jitter.
const NodeRole = "jitter-node"

// slowDisk is the argument of NodeRole.
type slowDisk struct {
	Jitter
	Engine engine.Kind
}

// ServeNode runs a node with jitter if args begins with NodeRole.
func ServeNode(args []string) (mine bool, err error) {
	if len(args) != 7 || args[0] != NodeRole {
		return false, nil
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	var j slowDisk
	if err := json.Unmarshal([]byte(args[5]), &j); err != nil {
		return true, err
	}
	store, err := objstore.Open(ctx, args[3])
	if err != nil {
		return true, err
	}
	cfg := node.Config{
		ID:        protocol.NodeID(args[1]),
		Dir:       args[2],
		Store:     store,
		Listen:    args[4],
		Advertise: args[6],
		FS:        newJitterFS(vfs.OS, j.Jitter),
		Engine:    j.Engine,
		Logger:    slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError})),
	}
	runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + 4) // as 'btrlog node' does for one shard
	n, err := node.Start(ctx, cfg)
	if err != nil {
		return true, errors.Join(err, store.Close())
	}
	fmt.Printf("{\"address\":%q}\n", n.Address())
	return true, errors.Join(n.Wait(ctx), store.Close())
}
