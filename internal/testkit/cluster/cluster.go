// Package cluster runs real nodes and their clients inside the process of a test, and has the
// checks that such tests share. For nodes that must be killed, see package process.
package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/authtest"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/node/engine"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/memnet"
	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/memory"
)

// Cluster is a set of real nodes in this process, over a store in memory and directories that end
// with the test.
type Cluster struct {
	// T is nil in a benchmark, which can use only the methods that package btrlogtest needs.
	T         *testing.T
	tb        testing.TB
	Store     *CountingStore // of the clients
	NodeStore *CountingStore // of the nodes
	Nodes     map[string]*node.Node
	Dirs      map[string]string
	Ports     map[string]int
	Zones     map[string]string
	Root      string
	// releases free the reserved ports.
	releases []func()
	// CollectEvery is for nodes that are started from here on.
	CollectEvery time.Duration
	// Configure, if not nil, changes how a node is started.
	Configure func(*node.Config)
	// CA, if not nil, gives credentials to the nodes, and an administrator's to the clients.
	CA *authtest.CA
	// network is nil unless the clock is simulated.
	network    *memnet.Network
	portOffset int // sets its ports apart from those of the other clusters on that network
}

// secureVariable, if set, gives the clusters of all tests authentication. It is no flag, because
// users' tests import this package through btrlogtest, and have flags of their own.
const secureVariable = "BTRLOG_TEST_SECURE"

// LargeFileBytes is a size of a node's files that holds records of any size.
const LargeFileBytes = 16 << 20

func init() {
	if testing.Testing() { // some programs use this package too
		// On a busy machine, two threads that wait for a CPU would take all of Go's processors, and
		// stall the other nodes and the clients in this process.
		runtime.GOMAXPROCS(max(8, runtime.GOMAXPROCS(0)))
	}
}

// CountingStore counts requests by kind of key.
type CountingStore struct {
	objstore.Store
	Swaps, Gets, ArchiveGets, archivePuts, Requests atomic.Int64
	ArchiveDown                                     atomic.Bool // archive writes fail
}

// ListsPromptly declares that this store has no listing lag.
func (*CountingStore) ListsPromptly() {}

// Put counts the request. It fails for the archive while ArchiveDown is set.
func (s *CountingStore) Put(
	ctx context.Context, key string, body []byte, meta map[string]string, cond objstore.Condition,
) (objstore.Info, error) {
	s.Requests.Add(1)
	if _, swap := cond.Match(); swap {
		s.Swaps.Add(1)
	}
	if archiveKey(key) {
		s.archivePuts.Add(1)
		if s.ArchiveDown.Load() {
			return objstore.Info{}, &objstore.Error{
				Store: s.String(),
				Op:    "put",
				Key:   key,
				Kind:  objstore.ErrUnavailable,
				Err:   errors.New("test: down"),
			}
		}
	}
	return s.Store.Put(ctx, key, body, meta, cond)
}

// Get counts the request.
func (s *CountingStore) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, objstore.Info, error) {
	s.Requests.Add(1)
	s.Gets.Add(1)
	if archiveKey(key) {
		s.ArchiveGets.Add(1)
	}
	return s.Store.Get(ctx, key, r)
}

// List counts the request.
func (s *CountingStore) List(ctx context.Context, prefix, after string, limit int) (objstore.Page, error) {
	s.Requests.Add(1)
	return s.Store.List(ctx, prefix, after, limit)
}

func archiveKey(key string) bool {
	ok, _ := filepath.Match("arch/*", key)
	return ok || len(key) > 5 && key[:5] == "arch/"
}

// New starts the named nodes. They stop when the test ends.
func New(t *testing.T, names ...string) *Cluster {
	t.Helper()
	return NewAt(t, "", names...)
}

// NewPlain starts nodes without credentials, even with BTRLOG_TEST_SECURE.
func NewPlain(t *testing.T, change func(*node.Config), names ...string) *Cluster {
	c := New(t)
	c.CA, c.Configure = nil, change
	for _, name := range names {
		c.Start(name)
	}
	return c
}

// NewForLargeRecords starts three nodes whose files can hold records of any size.
func NewForLargeRecords(t *testing.T) *Cluster {
	c := New(t)
	c.Configure = func(cfg *node.Config) { cfg.SegmentBytes = LargeFileBytes }
	for _, name := range []string{"n1", "n2", "n3"} {
		c.Start(name)
	}
	return c
}

// NewAt is like New, with a prefix for the keys in the store.
func NewAt(t *testing.T, root string, names ...string) *Cluster {
	t.Helper()
	c := NewEmpty(t)
	c.Root = root
	for _, n := range names {
		c.Start(n)
	}
	return c
}

// NewEmpty returns a cluster without nodes, for a test or a benchmark.
func NewEmpty(t testing.TB) *Cluster {
	base := memory.New(memory.Options{Now: time.Now})
	c := &Cluster{
		tb:        t,
		Store:     &CountingStore{Store: base},
		NodeStore: &CountingStore{Store: base},
		Nodes:     map[string]*node.Node{},
		Dirs:      map[string]string{},
		Ports:     map[string]int{},
		Zones:     map[string]string{},
		network:   networkForClock(),
	}
	c.T, _ = t.(*testing.T)
	t.TempDir() // the first call decides when all are removed: behind the end of the nodes
	if os.Getenv(secureVariable) != "" {
		c.CA = authtest.New()
	}
	t.Cleanup(func() {
		var wg sync.WaitGroup // each node may wait a second for its peers to hang up
		for name, n := range c.Nodes {
			wg.Go(func() {
				if err := n.Close(); err != nil {
					t.Errorf("close node %s: %v", name, err)
				}
			})
		}
		wg.Wait()
		for _, release := range c.releases {
			release()
		}
	})
	return c
}

// Start starts a node on the directory and port that it had before.
func (c *Cluster) Start(name string) {
	c.tb.Helper()
	if err := c.TryStart(name); err != nil {
		c.tb.Fatalf("start node %s: %v", name, err)
	}
}

// TryStart is like Start, but returns the error of a node that does not start.
func (c *Cluster) TryStart(name string) error {
	if c.Dirs[name] == "" {
		c.Dirs[name] = c.tb.TempDir()
	}
	if c.Ports[name] == 0 {
		c.Ports[name] = c.reservePort()
	}
	cfg := c.NodeConfig(name)
	n, err := node.Start(c.on(c.tb.Context(), cfg.Listen), cfg)
	if err != nil {
		return err
	}
	c.Ports[name] = n.Port()
	c.Nodes[name] = n
	return nil
}

// NodeConfig returns the configuration with which Start starts a node.
func (c *Cluster) NodeConfig(name string) node.Config {
	cfg := node.Config{
		PackEvery:    -1,
		Dir:          c.Dirs[name],
		ID:           protocol.NodeID(name),
		Zone:         c.Zones[name],
		Store:        c.NodeStore,
		Root:         c.Root,
		Listen:       fmt.Sprintf("127.0.0.1:%d", c.Ports[name]),
		Shards:       2,
		SegmentBytes: 2 << 20, // small, because a node fills its files with zeros when it starts
		FlushGrace:   100 * time.Millisecond,
		CollectEvery: c.CollectEvery,
		Logger:       Logger(c.tb),
	}
	if c.CA != nil {
		cfg.Credentials = c.CA.Node(c.Dirs[name]+"-credentials", name)
	}
	if c.network != nil {
		cfg.Engine = engine.Plain
	}
	if c.Configure != nil {
		c.Configure(&cfg)
	}
	return cfg
}

// Address returns the host and port of a node that has been started.
func (c *Cluster) Address(name string) string { return fmt.Sprintf("127.0.0.1:%d", c.Ports[name]) }

// Stop shuts a node down in order. It keeps its directory and its port.
func (c *Cluster) Stop(name string) {
	n := c.Nodes[name]
	delete(c.Nodes, name)
	if err := n.Close(); err != nil {
		c.tb.Errorf("close node %s: %v", name, err)
	}
}

// Wipe makes the stopped node start with an empty directory the next time.
func (c *Cluster) Wipe(name string) { c.Dirs[name] = c.tb.TempDir() }

// Admin returns credentials with all rights, or none if the cluster needs none.
func (c *Cluster) Admin() btrlog.Credentials {
	if c.CA == nil {
		return btrlog.Credentials{}
	}
	return btrlog.Credentials{Dir: c.CA.Client(c.tb.TempDir(), "admin", auth.Grant{Ops: auth.Admin})}
}

// Client connects through Store, as an administrator. The client closes when the test ends.
func (c *Cluster) Client(change ...func(*btrlog.Config)) *btrlog.Client {
	c.tb.Helper()
	return c.ClientIn(Patient(c.tb), change...)
}

// ClientIn is like Client, but connects with the given context.
func (c *Cluster) ClientIn(ctx context.Context, change ...func(*btrlog.Config)) *btrlog.Client {
	c.tb.Helper()
	cfg := btrlog.Config{Store: c.Store, Opener: c.tb.Name(), Logger: Logger(c.tb),
		Timeout: time.Minute} // for busy machines
	cfg.Credentials = c.Admin()
	for _, f := range change {
		f(&cfg)
	}
	client, err := btrlog.Connect(c.on(ctx, clientAddress), cfg)
	if err != nil {
		c.tb.Fatal(err)
	}
	c.tb.Cleanup(func() {
		if err := client.Close(); err != nil {
			c.tb.Errorf("close client: %v", err)
		}
	})
	return client
}

// Create creates a log, or ends the test.
func (c *Cluster) Create(client *btrlog.Client, name string, o btrlog.LogOptions) btrlog.LogInfo {
	c.T.Helper()
	info, err := client.Create(Patient(c.T), name, o)
	if err != nil {
		c.T.Fatal(err)
	}
	return info
}

// Writer opens a log for writing, or ends the test.
func (c *Cluster) Writer(client *btrlog.Client, name string) *btrlog.Writer {
	c.T.Helper()
	w, err := client.OpenWriter(Patient(c.T), name, btrlog.WriterOptions{})
	if err != nil {
		c.T.Fatal(err)
	}
	return w
}

// Reader opens a log for reading, or ends the test.
func (c *Cluster) Reader(client *btrlog.Client, name string) *btrlog.Reader {
	c.T.Helper()
	r, err := client.OpenReader(Patient(c.T), name)
	if err != nil {
		c.T.Fatal(err)
	}
	return r
}

// Logger writes warnings and worse to the test's log.
func Logger(t testing.TB) *slog.Logger {
	return slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
}

// Payload is the record that every test writes at an LSN.
func Payload(lsn btrlog.LSN) []byte { return fmt.Appendf(nil, "record %d", lsn) }

// Fill appends n records made by payload, and syncs the last.
func Fill(t *testing.T, w *btrlog.Writer, n int) btrlog.LSN {
	t.Helper()
	var last btrlog.LSN
	for range n {
		want := w.Info().Next
		got, err := w.Append(t.Context(), Payload(want))
		if err != nil {
			t.Fatal(err)
		}
		if got != want {
			t.Fatalf("append gave LSN %d, want %d", got, want)
		}
		last = got
	}
	if err := w.Sync(t.Context(), last); err != nil {
		t.Fatal(err)
	}
	return last
}

// Check reads [from, to] and compares.
func Check(t *testing.T, r *btrlog.Reader, from, to btrlog.LSN) {
	t.Helper()
	next := from
	for rec, err := range r.Scan(t.Context(), from, to) {
		if errors.Is(err, btrlog.ErrDataLoss) || errors.Is(err, btrlog.ErrTrimmed) {
			err = violation.Errorf("%w", err)
		}
		if err != nil {
			t.Fatalf("scan at LSN %d: %v", next, err)
		}
		if rec.LSN != next || string(rec.Data) != string(Payload(next)) {
			t.Fatal(violation.Errorf("scan gave LSN %d %.60q, want %d", rec.LSN, rec.Data, next))
		}
		next++
	}
	if next != to+1 {
		t.Fatal(violation.Errorf("scan ended before LSN %d, want %d", next, to+1))
	}
}

// Patient returns a context for a call that must finish. Its deadline overrides Config.Timeout.
func Patient(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// TimesOut makes a call that must run into its deadline, and returns the error for the caller to
// check. On a busy machine, the deadline may pass before the call has learned the expected reason.
// The call is then repeated with twice the time. A success or an early failure is never repeated.
func TimesOut(t *testing.T, limit time.Duration, expected func(error) bool, call func(context.Context) error) error {
	t.Helper()
	for ; ; limit *= 2 {
		began := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		err := call(ctx)
		cancel()
		if err == nil || expected(err) || time.Since(began) < limit/2 || limit > 20*time.Second {
			return err
		}
		t.Logf("repeating a call that had %v: %v", limit, err)
	}
}

// Mentions returns a test for errors that contain the text.
func Mentions(text string) func(error) bool {
	return func(err error) bool { return strings.Contains(err.Error(), text) }
}

// Holds reports whether a node has a copy of LSN x of some log.
func (c *Cluster) Holds(name string, x btrlog.LSN) bool {
	for _, s := range c.Nodes[name].Status().Detail {
		for _, l := range s.Logs {
			if btrlog.LSN(l.Highest) >= x {
				return true
			}
		}
	}
	return false
}

// ArchivedThrough is how far a node has archived some log.
func (c *Cluster) ArchivedThrough(name string) (through btrlog.LSN) {
	for _, s := range c.Nodes[name].Status().Detail {
		for _, l := range s.Logs {
			through = max(through, btrlog.LSN(l.ArchivedThrough))
		}
	}
	return through
}

// Dropped returns the highest LSN up to which a node has dropped a log that is archived.
func (c *Cluster) Dropped(name string) (through btrlog.LSN) {
	for _, s := range c.Nodes[name].Status().Detail {
		for _, l := range s.Logs {
			through = max(through, btrlog.LSN(l.DroppedThrough))
		}
	}
	return through
}

// RangeOf returns the LSNs of a segment object, from its key.
func RangeOf(key string) (first, last btrlog.LSN, ok bool) {
	name := key[strings.LastIndexByte(key, '/')+1:]
	n, err := fmt.Sscanf(name, "%016x-%016x-", &first, &last)
	return first, last, err == nil && n == 2
}
