//go:build unix

package process

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/btrlog/btrlog/internal/testkit/testport"
)

// Group is the nodes of one object store. They are named n1, n2 and so on, and each keeps its
// reserved address across restarts. A Group is not safe for concurrent use.
type Group struct {
	Program string   // the path of btrlog
	Dir     string   // absolute; it holds a directory for each node, and the caller removes it
	Store   string   // the object store's URL; empty means the directory "store" in Dir
	Flags   []string // for all nodes
	// Configure, if not nil, may change node i, counted from 0, before its first start. If it sets
	// no Dir, the node's ID names one. If it sets no Listen, the node gets ports for up to
	// testport.Run shards.
	Configure func(i int, n *Node)

	Nodes []*Node

	releases []func()
}

// StoreURL returns the URL of the object store.
func (g *Group) StoreURL() string { return cmp.Or(g.Store, "file://"+filepath.Join(g.Dir, "store")) }

// Start adds count nodes, one after the other, and waits until they serve. The caller must close
// the group, even after an error.
func (g *Group) Start(ctx context.Context, count int) error {
	for range count {
		n, err := g.Add()
		if err == nil {
			err = n.Start(ctx)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Add adds a node, and does not start it.
func (g *Group) Add() (*Node, error) {
	i := len(g.Nodes)
	n := &Node{Program: g.Program, ID: fmt.Sprint("n", i+1), Store: g.StoreURL(), Flags: slices.Clone(g.Flags)}
	if g.Configure != nil {
		g.Configure(i, n)
	}
	n.Dir = cmp.Or(n.Dir, filepath.Join(g.Dir, n.ID))
	if n.Listen == "" {
		port, release, err := testport.Take()
		if err != nil {
			return nil, err
		}
		n.Listen = fmt.Sprint("127.0.0.1:", port)
		g.releases = append(g.releases, release)
	}
	g.Nodes = append(g.Nodes, n)
	return n, nil
}

// Addresses returns the addresses of all nodes, running or not.
func (g *Group) Addresses() (addresses []string) {
	for _, n := range g.Nodes {
		addresses = append(addresses, n.Address)
	}
	return addresses
}

// Running returns the nodes that have a process.
func (g *Group) Running() []*Node {
	return slices.DeleteFunc(slices.Clone(g.Nodes), func(n *Node) bool { return !n.Running() })
}

// Signal sends a signal to all running nodes.
func (g *Group) Signal(sig syscall.Signal) {
	for _, n := range g.Running() {
		n.Signal(sig)
	}
}

// Stop stops the running nodes in order, one after the other. Each must exit with code 0.
func (g *Group) Stop() (errs error) {
	for _, n := range g.Running() {
		if err := n.Stop(); err != nil {
			errs = errors.Join(errs, fmt.Errorf("stop node %s: %w", n.ID, err))
		}
	}
	return errs
}

// Kill kills all nodes at once, and waits until they are gone.
func (g *Group) Kill() {
	g.Signal(syscall.SIGKILL)
	for _, n := range g.Nodes {
		n.Kill()
	}
}

// Close kills the nodes and releases their addresses.
func (g *Group) Close() {
	g.Kill()
	for _, release := range g.releases {
		release()
	}
	g.releases = nil
}
