//go:build linux

package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/lab/drills/torture/fabric"
	"github.com/btrlog/btrlog/lab/rig/process"
	"github.com/btrlog/btrlog/objstore/httpstore"
	"github.com/btrlog/btrlog/objstore/localdir"
)

const (
	smallFSBytes = 1 << 30 // size of a node's tmpfs; large enough that idle logs do not fill it
	storeBytes   = 4 << 30 // size limit of the object store
	startLimit   = 60 * time.Second
)

// runStore runs the object store process, which serves a directory over HTTP.
func runStore(args []string) error {
	fs := flag.NewFlagSet("torture store", flag.ContinueOnError)
	dir := fs.String("dir", "", "directory of the objects")
	listen := fs.String("listen", "", "host:port")
	if err := fs.Parse(args); err != nil {
		return err
	}
	store, err := localdir.Open(*dir, localdir.Options{})
	if err != nil {
		return err
	}
	l, err := net.Listen("tcp", *listen)
	if err != nil {
		return err
	}
	srv := &http.Server{
		Protocols: new(http.Protocols),
		Handler:   httpstore.Handler(store, "", httpstore.HandlerOptions{}),
	}
	srv.Protocols.SetHTTP1(true)
	srv.Protocols.SetUnencryptedHTTP2(true)
	fmt.Println("ready")
	return srv.Serve(l)
}

// diskNames names the data directories of each node.
var diskNames = [2]string{"disk-a", "disk-b"}

// node is one log node: its host, its directory, and the process that runs on it now.
type node struct {
	host    *fabric.Host
	dir     string // holds the data directories, which diskNames lists
	ballast string // a file that fills its file system; empty on a large one
	mu      sync.Mutex
	proc    *child
	down    bool // stopped on purpose
}

// clientHost is a client host and the worker that runs on it now.
type clientHost struct {
	host *fabric.Host
	args []string // flags that point a worker to the cluster

	mu       sync.Mutex
	proc     *child
	next     uint64
	waiting  map[uint64]chan error
	stopping bool
}

// cluster contains all processes of a run.
type cluster struct {
	dir, binary, self string
	net               *network
	authority         *authority // nil without --secure
	handovers         bool
	store             *child
	catalog           *btrlog.Client // reads metadata from the store's directory, so no fault affects it
	nodes             map[string]*node
	clients           map[string]*clientHost
	addresses         string // of all nodes, for --nodes
	histories         []string
	historyHosts      []string                // the client that has recorded each history
	fatal             context.CancelCauseFunc // aborts the run when a process exits unexpectedly
	mu                sync.Mutex
}

func (c *cluster) start(ctx context.Context) error {
	storeDir := filepath.Join(c.dir, "store")
	if err := os.MkdirAll(storeDir, 0o755); err != nil {
		return err
	}
	// Keep the store in memory. On the shared disk, its syncs would delay those of the nodes.
	if err := syscall.Mount("tmpfs", storeDir, "tmpfs", 0, "size="+strconv.Itoa(storeBytes)); err != nil {
		return fmt.Errorf("mount tmpfs for the store: %w", err)
	}
	h := c.net.Host("store")
	var err error
	if c.store, err = c.spawn(ctx, h, "store", "--dir", storeDir, "--listen", h.Address()); err != nil {
		return err
	}
	c.nodes, c.clients = make(map[string]*node), make(map[string]*clientHost)
	for _, name := range allNodes {
		n := &node{host: c.net.Host(name), dir: filepath.Join(c.dir, name, "data")}
		if err := os.MkdirAll(filepath.Dir(n.dir), 0o755); err != nil {
			return err
		}
		if slices.Contains(smallFS, name) {
			if err := syscall.Mount("tmpfs", filepath.Dir(n.dir), "tmpfs", 0,
				"size="+strconv.Itoa(smallFSBytes)); err != nil {
				return fmt.Errorf("mount tmpfs for %s: %w", name, err)
			}
			n.ballast = filepath.Join(c.dir, name, "ballast")
		}
		c.nodes[name] = n
		if c.addresses != "" {
			c.addresses += ","
		}
		c.addresses += n.host.Address()
	}
	if err := c.each(allNodes, func(name string) error { return c.startNode(ctx, name) }); err != nil {
		return err
	}
	objects, err := localdir.Open(storeDir, localdir.Options{})
	if err != nil {
		return err
	}
	if c.catalog, err = btrlog.Connect(ctx, btrlog.Config{Store: objects}); err != nil {
		return err
	}
	for i, name := range clients {
		// One client accesses the store directly. The other reaches it through the nodes.
		args := []string{"--store", "http://" + c.net.Host("store").Address()}
		if i == 0 {
			args = []string{"--nodes", c.addresses}
		}
		if c.authority != nil {
			args = append(args, "--credentials", c.authority.holder("clients", name))
		}
		c.clients[name] = &clientHost{host: c.net.Host(name), args: args}
	}
	return c.each(clients, func(name string) error { return c.startClient(ctx, name) })
}

// each runs f for all names at the same time.
func (c *cluster) each(names []string, f func(name string) error) error {
	errs := make([]error, len(names))
	var wg sync.WaitGroup
	for i, name := range names {
		wg.Go(func() { errs[i] = f(name) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// engines are spread over the nodes, so that every trial has overlapped writes of each kind.
var engines = []string{"auto", "uring", "threads"}

// startNode starts a node's process and waits until it serves.
func (c *cluster) startNode(ctx context.Context, name string) error {
	n := c.nodes[name]
	security := "--insecure" // the namespaces reach only each other
	if c.authority != nil {
		security = "--credentials=" + c.authority.holder("nodes", name)
	}
	p := new(child)
	node := process.Node{
		Program: c.binary, ID: name, Dir: filepath.Join(n.dir, diskNames[0]), Listen: n.host.Address(),
		Store: "http://" + c.net.Host("store").Address(), Options: p.on(n.host, c.dir, name),
		Flags: []string{"--segment-file", "20MiB", "--zone", zoneOf(name), "--host-id", name,
			"--replace-after", replaceAfter.String(), "--json", "--start-timeout", startLimit.String(), security,
			"--extra-dir", filepath.Join(n.dir, diskNames[1]),
			"--engine", engines[int(name[len(name)-1])%len(engines)]},
	}
	if c.handovers {
		node.Flags = append(node.Flags, "--shards", "2", "--balance-every", "40ms", "--balance-above", "1KiB")
	}
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	if err := node.Start(ctx); err != nil {
		return fmt.Errorf("%w; see %s.log", err, filepath.Join(c.dir, name))
	}
	p.Process = node.Process
	n.mu.Lock()
	n.proc, n.down = p, false
	n.mu.Unlock()
	go func() {
		<-p.Done()
		n.mu.Lock()
		defer n.mu.Unlock()
		if n.proc == p && !n.down {
			c.fatal(fmt.Errorf("node %s ended by itself: %v; see %s.log", name, p.Wait(), filepath.Join(c.dir, name)))
		}
	}()
	return nil
}

// process returns the node's process.
func (n *node) process() *child {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.proc
}

func (n *node) kill() {
	n.mu.Lock()
	n.down = true
	p := n.proc
	n.mu.Unlock()
	p.Kill()
}

// fill uses up all free space in the node's file system. free releases the space.
func (n *node) fill() error {
	f, err := os.Create(n.ballast)
	if err != nil {
		return err
	}
	defer f.Close()
	at := int64(0)
	for size := int64(smallFSBytes); size >= 4096; {
		if err := unix.Fallocate(int(f.Fd()), 0, at, size); err == nil {
			at += size
		} else if errors.Is(err, unix.ENOSPC) {
			size /= 2
		} else if !errors.Is(err, unix.EINTR) {
			return fmt.Errorf("fill %s: %w", n.ballast, err)
		}
	}
	return nil
}

func (n *node) free() error { return os.Remove(n.ballast) }

// startClient starts the worker of a client host and waits until it is connected.
func (c *cluster) startClient(ctx context.Context, name string) error {
	ch := c.clients[name]
	c.mu.Lock()
	number := len(c.histories) + 1
	file := filepath.Join(c.dir, fmt.Sprintf("history-%03d-%s.jsonl", number, name))
	c.histories, c.historyHosts = append(c.histories, file), append(c.historyHosts, name)
	c.mu.Unlock()
	args := append([]string{"worker", "--name", name, "--number", strconv.Itoa(number), "--history", file}, ch.args...)
	p, err := c.spawn(ctx, ch.host, args...)
	if err != nil {
		return err
	}
	waiting := make(map[uint64]chan error)
	ch.mu.Lock()
	ch.proc, ch.waiting, ch.stopping = p, waiting, false
	ch.mu.Unlock()
	go func() {
		lines := bufio.NewScanner(p.Out)
		for lines.Buffer(nil, 1<<20); lines.Scan(); {
			line := lines.Bytes()
			var a answer
			if err := json.Unmarshal(line, &a); err != nil {
				c.fatal(fmt.Errorf("client %s says %q", name, line))
				continue
			}
			ch.mu.Lock()
			w := waiting[a.ID]
			delete(waiting, a.ID)
			ch.mu.Unlock()
			if w != nil {
				if a.Err != "" {
					w <- errors.New(a.Err)
				}
				close(w)
			}
		}
		<-p.Done()
		ch.mu.Lock()
		defer ch.mu.Unlock()
		for id, w := range waiting {
			w <- fmt.Errorf("the worker of %s ended", name)
			close(w)
			delete(waiting, id)
		}
		if !ch.stopping {
			c.fatal(fmt.Errorf("the worker of %s ended by itself: %v; see %s.log",
				name, p.Wait(), filepath.Join(c.dir, name)))
		}
	}()
	return nil
}

// kill sends SIGKILL to the worker.
func (ch *clientHost) kill() {
	ch.mu.Lock()
	ch.stopping = true
	p := ch.proc
	ch.mu.Unlock()
	p.Kill()
}

func (ch *clientHost) process() *child {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	return ch.proc
}

// call sends a command to the worker and waits for the reply, at most slightly longer than limit.
func (ch *clientHost) call(ctx context.Context, limit time.Duration, cmd command) error {
	return ch.send(limit, cmd)(ctx)
}

// send sends a command to the worker and returns a function that waits for the reply.
func (ch *clientHost) send(limit time.Duration, cmd command) func(ctx context.Context) error {
	answered := make(chan error, 1)
	ch.mu.Lock()
	ch.next++
	cmd.ID, cmd.LimitSec = ch.next, limit.Seconds()
	ch.waiting[cmd.ID] = answered
	line, _ := json.Marshal(cmd) // texts and numbers
	_, err := ch.proc.In.Write(append(line, '\n'))
	ch.mu.Unlock()
	return func(ctx context.Context) error {
		ctx, cancel := context.WithTimeoutCause(ctx, limit+10*time.Second,
			fmt.Errorf("no answer within %v", limit+10*time.Second))
		defer cancel()
		if err == nil {
			select {
			case err = <-answered:
			case <-ctx.Done():
				err = context.Cause(ctx)
			}
		}
		if err != nil {
			return fmt.Errorf("client %s, %s %s: %w", ch.host.Name, cmd.Do, cmd.Log, err)
		}
		return nil
	}
}

// stop ends all processes.
func (c *cluster) stop() {
	var wg sync.WaitGroup
	for _, ch := range c.clients {
		wg.Go(func() {
			if p := ch.process(); p != nil {
				ch.mu.Lock()
				ch.stopping = true
				ch.mu.Unlock()
				p.Kill() // safe, because the history is not buffered
			}
		})
	}
	wg.Wait()
	for _, n := range c.nodes {
		wg.Go(func() {
			n.mu.Lock()
			n.down = true
			p := n.proc
			n.mu.Unlock()
			if p != nil {
				p.Resume()
				p.Signal(syscall.SIGTERM)
				_ = p.WaitWithin(10 * time.Second)
			}
		})
	}
	wg.Wait()
	if c.catalog != nil {
		_ = c.catalog.Close() // it has only read
	}
	if c.store != nil {
		c.store.Kill()
	}
}
