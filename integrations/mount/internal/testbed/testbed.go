// Package testbed runs log nodes, mounts and PostgreSQL as real processes, for tests and
// benchmarks. It needs Linux, root and FUSE. A program must call [Cleanup] before it exits.
package testbed

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mount"
	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/bucket"
	"github.com/btrlog/btrlog/lab/rig/process"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/httpstore"
	"github.com/btrlog/btrlog/objstore/localdir"
)

// Patience limits every wait. It is long enough for a very busy machine.
const Patience = 2 * time.Minute

// T is the part of testing.TB that this package uses.
type T = process.T

// Check ends the test if err is not nil.
func Check(t T, err error) {
	if t.Helper(); err != nil {
		t.Fatalf("%v", err)
	}
}

// Await polls until done returns true.
func Await(t T, what string, done func() bool) {
	t.Helper()
	wait.Within(t, Patience, what, done)
}

// TempDir returns a directory that every user may enter. It is on a disk, and is removed when the
// test ends.
func TempDir(t T) string {
	dir, err := os.MkdirTemp("/var/tmp", "btrlog-mount-test-")
	Check(t, err)
	t.Cleanup(func() { Check(t, os.RemoveAll(dir)) })
	Check(t, os.Chmod(dir, 0o755))
	return dir
}

// Program returns the path of btrlog. It builds the program, unless BTRLOG_BIN names it.
func Program(t T) string {
	if _, err := os.Stat("/dev/fuse"); err != nil || os.Geteuid() != 0 {
		t.Fatalf("this needs root and /dev/fuse")
	}
	program, err := build.Program(build.NoClouds)
	Check(t, err)
	return program
}

// Cleanup removes the program that [Program] has built.
func Cleanup() { build.Cleanup() }

// Process is a background program. It is killed when the test ends or this program dies.
type Process struct {
	*process.Process
	t T
}

// Start starts cmd. If the test fails, the end of the command's output is logged.
func Start(t T, cmd *exec.Cmd) *Process {
	t.Helper()
	return &Process{process.Options{Merge: true}.MustStart(t, cmd), t}
}

// Wait returns the exit code, or -1 after a signal.
func (p *Process) Wait() int {
	p.t.Helper()
	if err := p.WaitWithin(Patience); errors.Is(err, process.ErrStuck) {
		p.t.Fatalf("%v", err)
	}
	return p.ExitCode()
}

// Succeed waits for the process to exit and returns its output. The exit code must be 0.
func (p *Process) Succeed() string {
	if p.t.Helper(); p.Wait() != 0 {
		p.t.Fatalf("%v exited with code %d", p.Cmd.Args, p.Wait())
	}
	return p.Output()
}

// Cluster is three nodes and an object store.
type Cluster struct {
	Nodes []*process.Node
	// StoreAway makes every request to the object store fail.
	StoreAway atomic.Bool
	// Store is the object store itself, which StoreAway and Intercept do not affect.
	Store objstore.Store
	// StoreURL reaches the object store without a node.
	StoreURL string
	// Proxy counts and delays the requests to StoreURL.
	Proxy *bucket.Proxy

	created   sync.Map // the names that Create has seen
	intercept atomic.Pointer[func(*http.Request)]

	t     T
	group *process.Group
}

// NewCluster starts a cluster that keeps its data under dir. This process serves the object store.
func NewCluster(t T, dir string) *Cluster {
	t.Helper()
	c := &Cluster{t: t}
	store, err := localdir.Open(filepath.Join(dir, "store"), localdir.Options{})
	Check(t, err)
	handler := httpstore.Handler(store, "", httpstore.HandlerOptions{})
	c.Proxy = bucket.NewProxy(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c.StoreAway.Load() {
			http.Error(w, "away", http.StatusServiceUnavailable)
			return
		}
		if f := c.intercept.Load(); f != nil && *f != nil {
			(*f)(r)
		}
		handler.ServeHTTP(w, r)
	}))
	c.Store, c.StoreURL = store, c.Proxy.URL
	t.Cleanup(func() {
		c.Proxy.Close()
		Check(t, store.Close())
	})
	c.group = &process.Group{Program: Program(t), Dir: dir, Store: c.Proxy.URL,
		Flags: []string{"--segment-file", "20MiB", "--pack-every", "100ms"}}
	c.group.MustStart(t, 3)
	c.Nodes = c.group.Nodes
	return c
}

// Intercept calls f before each request to the object store, until it is called with nil.
func (c *Cluster) Intercept(f func(*http.Request)) { c.intercept.Store(&f) }

// Distant gives the object store the latency of a cloud's.
var Distant = bucket.Distance{Request: 20 * time.Millisecond}

// StartNode starts a node. If the node was killed earlier, it gets its previous directory and
// address.
func (c *Cluster) StartNode(i int) {
	c.t.Helper()
	c.Nodes[i].MustStart(c.t)
}

// WipeNode kills a node and starts it with an empty disk.
func (c *Cluster) WipeNode(i int) {
	c.t.Helper()
	Check(c.t, c.Nodes[i].Wipe())
	c.StartNode(i)
}

// SignalNodes sends a signal to all nodes.
func (c *Cluster) SignalNodes(sig syscall.Signal) { c.group.Signal(sig) }

// Client returns a client that ends with the test.
func (c *Cluster) Client() *btrlog.Client {
	client, err := btrlog.Connect(context.Background(), btrlog.Config{
		Nodes: c.group.Addresses(), Timeout: Patience, Logger: slog.New(slog.DiscardHandler),
	})
	Check(c.t, err)
	c.t.Cleanup(func() { _ = client.Close() })
	return client
}

// Command prepares btrlog with the cluster's addresses in its environment.
func (c *Cluster) Command(args ...string) *exec.Cmd {
	cmd := exec.Command(Program(c.t), args...)
	cmd.Env = process.Environ("BTRLOG_NODES=" + strings.Join(c.group.Addresses(), ","))
	return cmd
}

// Run runs btrlog to its end, and returns the exit code and the output.
func (c *Cluster) Run(args ...string) (int, string) {
	p := Start(c.t, c.Command(args...))
	return p.Wait(), p.Output()
}

// Mount is a running 'btrlog mount'.
type Mount struct {
	*Process
	Dir string
}

// Mountpoint returns an empty directory. Whatever is mounted there is unmounted when the test ends.
func Mountpoint(t T) string {
	dir := TempDir(t)
	t.Cleanup(func() { _ = syscall.Unmount(dir, syscall.MNT_DETACH) }) // It may be unmounted already.
	return dir
}

// Create creates a mount's log, unless it exists. It takes the key file from the flags of a mount.
func (c *Cluster) Create(log string, flags ...string) {
	c.t.Helper()
	if _, seen := c.created.LoadOrStore(log, true); seen {
		return
	}
	args := []string{"log", "create", "--kind", mount.Kind, log}
	if i := slices.Index(flags, "--key-file"); i >= 0 {
		args = append(args, flags[i:i+2]...)
	}
	if code, out := c.Run(args...); code != 0 && !strings.Contains(out, btrlog.ErrExists.Error()) {
		c.t.Fatalf("creating log %s: %s", log, out)
	}
}

// Mount mounts a log and waits until the mount serves requests. It first calls [Cluster.Create].
func (c *Cluster) Mount(log, dir string, flags ...string) *Mount {
	c.t.Helper()
	c.Create(log, flags...)
	return StartMount(c.t, dir, c.Command(append([]string{"mount", log, dir}, flags...)...))
}

// StartMount starts a command that mounts dir, and waits until the mount serves requests.
func StartMount(t T, dir string, cmd *exec.Cmd) *Mount {
	t.Helper()
	m := &Mount{Start(t, cmd), dir}
	Check(t, m.Await(context.Background(), "the mount of "+dir, func() bool {
		return strings.Contains(m.Output(), "msg=mounted")
	}))
	return m
}

// Path returns the path of a file in the mount.
func (m *Mount) Path(name string) string { return filepath.Join(m.Dir, name) }

// Status asks the daemon for its status.
func (m *Mount) Status() mount.Status {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	status, err := mount.ReadStatus(ctx, m.Dir)
	Check(m.t, err)
	return status
}

// Checkpoint takes a checkpoint, and returns the status after it.
func (m *Mount) Checkpoint() mount.Status {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	status, err := mount.Checkpoint(ctx, m.Dir)
	Check(m.t, err)
	return status
}

// Restart restarts the daemon. The daemon briefly rejects restart requests after it has mounted,
// restarted or refused to restart. If that happens, Restart asks again.
func (m *Mount) Restart() error {
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	for {
		_, err := mount.Restart(ctx, m.Dir)
		if err == nil || !strings.Contains(err.Error(), "try again later") {
			return err
		}
	}
}

// MustRestart restarts the daemon. It retries if the daemon refuses for a reason that a busy
// machine can cause.
func (m *Mount) MustRestart() {
	m.t.Helper()
	Await(m.t, "a restart", func() bool {
		err := m.Restart()
		if err != nil && (m.Exited() || !strings.Contains(err.Error(), "restart")) {
			Check(m.t, err)
		}
		if err != nil {
			m.t.Logf("%v", err)
		}
		return err == nil
	})
}

// Stop unmounts with SIGTERM.
func (m *Mount) Stop() {
	m.t.Helper()
	m.Signal(syscall.SIGTERM)
	m.Succeed()
}
