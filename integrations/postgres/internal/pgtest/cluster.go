package pgtest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lab/rig/pgserver"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/faulty"
	"github.com/btrlog/btrlog/objstore/memory"
)

// Cluster is three real log nodes in this process, with an object store in memory. The nodes have
// the indexes 0 to 2 and the names n1 to n3.
type Cluster struct {
	Store   *Store
	Freezer *faulty.Freezer // beneath Store
	Nodes   [3]*node.Node   // nil while stopped
	Configs [3]node.Config

	t testing.TB
}

// NewCluster starts a cluster that ends with the test.
func NewCluster(t testing.TB, changes ...func(*node.Config)) *Cluster {
	t.Helper()
	freezer := &faulty.Freezer{Store: memory.New(memory.Options{Now: time.Now})}
	c := &Cluster{t: t, Store: &Store{Store: freezer}, Freezer: freezer}
	for i := range c.Nodes {
		port, err := FreePort()
		Check(t, err)
		c.Configs[i] = node.Config{
			ID: protocol.NodeID(fmt.Sprint("n", i+1)), Dir: TempDir(t), Listen: fmt.Sprint("127.0.0.1:", port),
			Store: c.Store, PackEvery: -1, FlushGrace: 100 * time.Millisecond,
			SegmentBytes: 2 << 20, // A node fills its files with zeros when it starts.
			Logger:       Logger(t, slog.LevelError),
		}
		for _, change := range changes {
			change(&c.Configs[i])
		}
		t.Cleanup(func() { c.StopNode(i) })
		c.StartNode(i)
	}
	return c
}

// Logger returns a logger that writes to the test's output.
func Logger(t testing.TB, level slog.Level) *slog.Logger {
	return slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: level}))
}

// StartNode starts a stopped node with its previous directory and port.
func (c *Cluster) StartNode(i int) {
	c.t.Helper()
	n, err := node.Start(c.t.Context(), c.Configs[i])
	Check(c.t, err)
	c.Nodes[i] = n
}

// StopNode stops a node, if it is running.
func (c *Cluster) StopNode(i int) {
	c.t.Helper()
	if n := c.Nodes[i]; n != nil {
		c.Nodes[i] = nil
		Check(c.t, n.Close())
	}
}

// Addresses returns the value for the flag --nodes.
func (c *Cluster) Addresses() string {
	return c.Configs[0].Listen + "," + c.Configs[1].Listen + "," + c.Configs[2].Listen
}

// Client returns a new client that uses the object store directly.
func (c *Cluster) Client(changes ...func(*btrlog.Config)) *btrlog.Client {
	c.t.Helper()
	config := btrlog.Config{Store: c.Store, Timeout: time.Minute, Logger: Logger(c.t, slog.LevelWarn)}
	for _, change := range changes {
		change(&config)
	}
	client, err := btrlog.Connect(Context(c.t), config)
	Check(c.t, err)
	c.t.Cleanup(func() { _ = client.Close() })
	return client
}

// Command prepares the btrlog program to run as the servers' user, with BTRLOG_NODES set.
func (c *Cluster) Command(args ...string) *exec.Cmd {
	c.t.Helper()
	program, err := Binary()
	Check(c.t, err)
	cmd := pgserver.Command(Context(c.t), program, args...)
	cmd.Env = append(cmd.Env, "BTRLOG_NODES="+c.Addresses())
	return cmd
}

// Run runs a Command to its end.
func (c *Cluster) Run(args ...string) (stdout, stderr string, exitCode int) {
	c.t.Helper()
	var out, errOut strings.Builder
	cmd := c.Command(args...)
	cmd.Stdout, cmd.Stderr = &out, &errOut
	if err := cmd.Run(); cmd.ProcessState == nil {
		c.t.Fatal(err)
	}
	return out.String(), errOut.String(), cmd.ProcessState.ExitCode()
}

// Store is an object store whose requests can be made to fail.
type Store struct {
	objstore.Store
	fails atomic.Pointer[func(op, key string) bool]
}

// Fail selects the requests that return objstore.ErrUnavailable. The operations are put, get, head,
// list and delete. Nil ends the failures.
func (s *Store) Fail(selects func(op, key string) bool) { s.fails.Store(&selects) }

// Everything is an argument for Store.Fail that selects all requests.
func Everything(_, _ string) bool { return true }

func (s *Store) check(op, key string) error {
	if selects := s.fails.Load(); selects == nil || *selects == nil || !(*selects)(op, key) {
		return nil
	}
	return &objstore.Error{
		Store: s.String(), Op: op, Key: key, Kind: objstore.ErrUnavailable, Err: errors.New("injected failure"),
	}
}

// ListsPromptly implements objstore.PromptLister.
func (*Store) ListsPromptly() {}

// Put implements objstore.Store.
func (s *Store) Put(
	ctx context.Context, key string, body []byte, meta map[string]string, cond objstore.Condition,
) (objstore.Info, error) {
	if err := s.check("put", key); err != nil {
		return objstore.Info{}, err
	}
	return s.Store.Put(ctx, key, body, meta, cond)
}

// Get implements objstore.Store.
func (s *Store) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, objstore.Info, error) {
	if err := s.check("get", key); err != nil {
		return nil, objstore.Info{}, err
	}
	return s.Store.Get(ctx, key, r)
}

// Head implements objstore.Store.
func (s *Store) Head(ctx context.Context, key string) (objstore.Info, error) {
	if err := s.check("head", key); err != nil {
		return objstore.Info{}, err
	}
	return s.Store.Head(ctx, key)
}

// List implements objstore.Store.
func (s *Store) List(ctx context.Context, prefix, startAfter string, limit int) (objstore.Page, error) {
	if err := s.check("list", prefix); err != nil {
		return objstore.Page{}, err
	}
	return s.Store.List(ctx, prefix, startAfter, limit)
}

// Delete implements objstore.Store.
func (s *Store) Delete(ctx context.Context, key string) error {
	if err := s.check("delete", key); err != nil {
		return err
	}
	return s.Store.Delete(ctx, key)
}
