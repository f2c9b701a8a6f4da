// Package btrlogtest runs a real cluster in the process of a test, as net/http/httptest runs a
// server:
//
//	func TestFailover(t *testing.T) {
//		cluster, client := btrlogtest.Start(t)
//		// Give the client to your program.
//		cluster.StopNode("n1")
//		// Your program must go on.
//	}
//
// The nodes run the code of 'btrlog node', on loopback ports and in temporary directories. Their
// object store is in memory. They need Linux, but no privileges and no particular file system. Each
// cluster is separate, so tests may run in parallel. The warnings of nodes and clients go to the
// test's output.
//
// Unlike in production, the nodes ask for no credentials, archive without packs, and run no healer.
// A log therefore stays on the nodes that it has. Because they share the process with the test,
// importing this package raises GOMAXPROCS to at least 8.
//
// Package [github.com/btrlog/btrlog/own/owntest] has ready checks for a program that owns a log.
package btrlogtest

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/network/hostnet"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/faulty"
)

// Cluster is a set of nodes and their object store. Its methods may be called concurrently. One
// that cannot do its work ends the test that has started the cluster.
type Cluster struct {
	t     testing.TB
	store *faulty.Store
	// storeFails is set from FailStore until RepairStore.
	storeFails atomic.Bool

	mu  sync.Mutex // guards the nodes of rig
	rig *cluster.Cluster
}

// Start starts the nodes "n1", "n2" and "n3", and connects a client. All of them end with the test.
func Start(t testing.TB) (*Cluster, *btrlog.Client) {
	t.Helper()
	c := &Cluster{t: t, rig: cluster.NewEmpty(t)}
	c.store = faulty.New(c.rig.Store.Store, faulty.Config{})
	c.rig.Store.Store = c.store
	c.rig.NodeStore.Store = c.store
	c.rig.Configure = func(cfg *node.Config) {
		cfg.Shards = 1
		cfg.SegmentBytes = cluster.LargeFileBytes
		cfg.Buffered = true // direct I/O would first fill the files with zeros
		cfg.Logger = cfg.Logger.With("node", cfg.ID)
	}
	for _, name := range cluster.Three {
		c.StartNode(name)
	}
	return c, c.Connect(btrlog.Config{})
}

// Connect returns another client, which stands for another host. It is closed when the test ends.
// The configuration must not name a cluster, and may be zero.
func (c *Cluster) Connect(cfg btrlog.Config) *btrlog.Client {
	c.t.Helper()
	if cfg.Store != nil || cfg.StoreURL != "" || cfg.Root != "" || len(cfg.Nodes) > 0 || len(cfg.Clusters) > 0 {
		c.t.Fatal("btrlogtest: Connect chooses the cluster; leave Store, StoreURL, Root, Nodes and Clusters out")
	}
	l := c.newLink()
	return c.rig.ClientIn(hostnet.WithPlug(cluster.Patient(c.t), l.plug), func(usual *btrlog.Config) {
		cfg.Store = l
		cfg.Credentials = cmp.Or(cfg.Credentials, usual.Credentials)
		cfg.Logger = cmp.Or(cfg.Logger, usual.Logger)
		*usual = cfg
	})
}

// Addresses returns the host and port of each node, running or not, in the order of their names.
// They serve as [btrlog.Config.Nodes], also for a program in another process or language.
func (c *Cluster) Addresses() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	var addresses []string
	for _, name := range slices.Sorted(maps.Keys(c.rig.Ports)) {
		addresses = append(addresses, c.rig.Address(name))
	}
	return addresses
}

// StopNode shuts a running node down. By default, a log commits while two of its nodes run.
func (c *Cluster) StopNode(name string) {
	c.t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.rig.Nodes[name] == nil {
		c.t.Fatalf("btrlogtest: cannot stop node %q; the running nodes are %v", name,
			slices.Sorted(maps.Keys(c.rig.Nodes)))
	}
	c.rig.Stop(name)
}

// StartNode starts a stopped node again, with its records and its address, and returns when it
// serves. A new name adds a node. Either way, the object store must work.
func (c *Cluster) StartNode(name string) {
	c.t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.rig.Nodes[name] != nil {
		c.t.Fatalf("btrlogtest: cannot start node %q, which is running", name)
	}
	if c.storeFails.Load() {
		c.t.Fatalf("btrlogtest: cannot start node %q while the object store fails; call RepairStore first", name)
	}
	c.rig.Start(name)
}

// CutOff separates a client from the nodes and from the object store, until [Cluster.Reconnect].
// Other clients go on, and can take its logs over. The client must come from [Start] or
// [Cluster.Connect].
func (c *Cluster) CutOff(client *btrlog.Client) {
	c.t.Helper()
	c.plugOf(client).Pull()
}

// Reconnect undoes [Cluster.CutOff]. The client then sends again what was lost.
func (c *Cluster) Reconnect(client *btrlog.Client) {
	c.t.Helper()
	c.plugOf(client).Insert()
}

func (c *Cluster) plugOf(client *btrlog.Client) *hostnet.Plug {
	c.t.Helper()
	store, _ := client.ObjectStore() // the same for the results of Client.As
	l, ok := store.(*link)
	if !ok {
		c.t.Fatal("btrlogtest: only a client from Start or Cluster.Connect can be cut off")
	}
	if l.cluster != c {
		c.t.Fatal("btrlogtest: the client belongs to another cluster; call that cluster's method")
	}
	return l.plug
}

// FailStore makes the object store refuse all requests of nodes and clients, until
// [Cluster.RepairStore]. Open writers still commit, but no log can be created, opened or archived.
func (c *Cluster) FailStore() {
	c.storeFails.Store(true)
	c.store.Add(faulty.Rule{Fault: faulty.Unavailable})
}

// RepairStore undoes [Cluster.FailStore]. The store has lost nothing.
func (c *Cluster) RepairStore() {
	c.store.Heal()
	c.storeFails.Store(false)
}

// link is one client's way to the object store. It fails while that client's plug is pulled.
type link struct {
	objstore.Store
	plug    *hostnet.Plug
	cluster *Cluster
}

func (c *Cluster) newLink() *link {
	plug := new(hostnet.Plug)
	check := func(context.Context, faulty.Op, string) error {
		if plug.IsPulled() {
			return hostnet.ErrPulled
		}
		return nil
	}
	return &link{Store: faulty.New(c.rig.Store, faulty.Config{Delay: check}), plug: plug, cluster: c}
}

// ListsPromptly declares that a store in memory has no listing lag.
func (*link) ListsPromptly() {}
