// Package conn is a client's connection to a cluster: the object store, the metadata, the
// transport, the credentials and the counters. Its readers and writers share all of them.
package conn

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/sparselog"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/client/cache"
	"github.com/btrlog/btrlog/internal/client/encrypt"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/hostnet"
	"github.com/btrlog/btrlog/internal/network/storecount"
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/httpstore"
	_ "github.com/btrlog/btrlog/objstore/localdir" // file:// works out of the box
)

const defaultTimeout = 10 * time.Second

// SlowStore is the message by which a call shows its progress; see Conn.StepsContext.
const SlowStore = "btrlog: the object store is slow, but it answers, so the call goes on"

// minDatagram is the lowest Config.MaxDatagramBytes. Every small message of an open must fit.
const minDatagram = 512

// ReadAhead is the number of metadata records that a listing reads concurrently. The value is high
// enough to list 100,000 logs in 10 s at 20 ms per read, and lower than the number of concurrent
// requests that a node allows one client.
const ReadAhead = 250

// defaultListingLag is the lag for stores that do not specify one. After merging packs, nodes keep
// the source packs for the same length of time.
const defaultListingLag = 5 * time.Minute

// Config is the inner form of btrlog.Config, which documents the fields.
type Config struct {
	StoreURL         string
	Store            objstore.Store
	Nodes            []string
	Root             string
	Credentials      Credentials
	Zone             string
	NoForwarding     bool
	Opener           string
	Timeout          time.Duration
	MaxDatagramBytes int
	TraceEvery       int
	ListingLag       time.Duration
	Keys             *encrypt.Ring
	Logger           *slog.Logger
	LookupIP         func(ctx context.Context, network, host string) ([]netip.Addr, error) // set only by tests
}

// Conn is a connection to a cluster. It is safe for concurrent use, and its exported fields do not
// change after Connect.
type Conn struct {
	Config    Config
	Log       *sparselog.Logger
	Store     objstore.Store
	ownsStore bool // the store is closed with the client
	Catalog   *meta.Catalog
	cluster   wire.ClusterID

	Transport   *transport.Transport
	Credentials *auth.Files // nil if there are none

	Ctx    context.Context // cancelled by Close; parent of all background work
	cancel context.CancelCauseFunc

	trims   trims
	orders  orders
	rights  rights
	auditor auditor
	opening atomic.Pointer[Opening]

	crowdsAccepted atomic.Pointer[time.Time] // when a node last did; see crowding.go
	setUpFoundSafe atomic.Pointer[time.Time] // see hazards.go

	Counters counters
	Requests requests

	// Directories serves all readers, because each of many small logs may be in any pack.
	Directories archive.Directories

	Records    cache.Pool   // what the readers have fetched
	Prefetches atomic.Int32 // the readers' fetches into it that are under way

	KeptBytes atomic.Int64 // what the writers keep beyond their uncommitted records

	// OptionsTTL is how long a writer caches its log's options.
	OptionsTTL time.Duration

	closeOnce sync.Once
}

// Connect implements btrlog.Connect.
func Connect(ctx context.Context, cfg Config) (*Conn, error) {
	const op = "connect"
	if err := cfg.check(); err != nil {
		return nil, &failure.Error{Kind: failure.ErrInvalid, Op: op, Err: err}
	}
	credentials, err := cfg.Credentials.open()
	if err != nil {
		return nil, &failure.Error{Kind: failure.ErrInvalid, Op: op, Err: err}
	}
	c := &Conn{Config: cfg, Credentials: credentials, Log: sparselog.New(cfg.Logger), OptionsTTL: 10 * time.Minute}
	ctx, done := c.patient(ctx, op, "")
	defer done()
	c.Ctx, c.cancel = context.WithCancelCause(context.Background())
	c.Requests.Metadata = storecount.New("metadata", &c.Requests.Health)
	c.Requests.Archive = storecount.New("archive", &c.Requests.Health)
	c.Transport = transport.New(c.Ctx, transport.Config{
		Log: c.Log, Timeout: cfg.Timeout, MaxDatagramBytes: cfg.MaxDatagramBytes, Credentials: credentials,
		Zone: cfg.Zone, LookupIP: cfg.LookupIP, Network: hostnet.Of(ctx), Plug: hostnet.PlugOf(ctx),
		Shortcuts: hostnet.ShortcutsOf(ctx),
	})
	fail := func(kind error, err error) (*Conn, error) {
		c.cancel(failure.ErrClosed)
		c.Transport.Close()
		if c.ownsStore && c.Store != nil {
			_ = c.Store.Close() // report the original error instead
		}
		cause, _, retryable := failure.KindOf(err)
		if cause == failure.ErrDenied {
			kind = cause
		}
		return nil, &failure.Error{Kind: kind, Op: op, Retryable: retryable && kind == failure.ErrUnavailable, Err: err}
	}
	asking, stopAsking := context.WithCancel(ctx)
	defer stopAsking()
	given, err := c.openStore(asking)
	if err != nil {
		return fail(failure.ErrUnavailable, err)
	}
	catalog, err := meta.New(c.Requests.Metadata.Wrap(c.Store),
		meta.Config{Root: c.Config.Root, Random: random64, Now: time.Now, Ahead: ReadAhead, Polls: true})
	if err != nil {
		return fail(failure.ErrInvalid, err)
	}
	c.Catalog = catalog
	cluster, err := catalog.LoadCluster(ctx)
	if err == nil {
		c.cluster = wire.ClusterID(cluster.ID)
		c.stayWithCluster()
	}
	if given != nil { // a mixed list may also be why the cluster was not found
		if err := c.refuseMixedList(ctx, given, err == nil); err != nil {
			return fail(failure.ErrInvalid, err)
		}
	}
	if errors.Is(err, meta.ErrNotFound) {
		err = fmt.Errorf("there is no cluster at root %q of %s: check the store and the root, "+
			"or start a log node first", cfg.Root, c.Store)
	}
	if err != nil {
		return fail(failure.ErrUnavailable, err)
	}
	if err := c.Transport.Start(c.cluster, catalog); err != nil {
		return fail(failure.ErrUnavailable, err)
	}
	c.watchKeys()
	if !c.IsNode() { // a node watches its store itself
		c.Transport.Go(func() { storecount.WatchCredentials(c.Ctx, c.Store, c.Log.Warn) })
	}
	if len(cfg.Nodes) > 0 && c.usesLogs() {
		c.FollowOrders() // the replies name the nodes that replace the given ones
	}
	return c, nil
}

// Check makes those checks of Connect that need no request.
func (cfg *Config) Check() error {
	completed := *cfg
	err := completed.check()
	if err != nil {
		return err
	}
	_, err = cfg.Credentials.open()
	return err
}

// ClusterID returns the cluster's id, as a log's role spells it.
func (c *Conn) ClusterID() string { return fmt.Sprintf("%016x", uint64(c.cluster)) }

func (cfg *Config) check() error {
	for _, n := range cfg.Nodes {
		if err := checkNodeAddress(n); err != nil {
			return err
		}
	}
	set := 0
	for _, b := range []bool{cfg.StoreURL != "", cfg.Store != nil, len(cfg.Nodes) > 0} {
		if b {
			set++
		}
	}
	if set != 1 {
		return fmt.Errorf("%d of Config.StoreURL, Config.Store and Config.Nodes are set; set exactly one", set)
	}
	if cfg.Timeout < 0 || cfg.MaxDatagramBytes < 0 || (cfg.MaxDatagramBytes > 0 && cfg.MaxDatagramBytes < minDatagram) {
		return fmt.Errorf("timeout %v, largest datagram %d bytes (at least %d)",
			cfg.Timeout, cfg.MaxDatagramBytes, minDatagram)
	}
	if cfg.Zone != "" {
		if err := meta.CheckName(cfg.Zone); err != nil {
			return fmt.Errorf("Config.Zone: %w", err)
		}
	}
	if cfg.Timeout == 0 {
		cfg.Timeout = defaultTimeout
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	if cfg.Opener == "" {
		host, err := os.Hostname()
		if err != nil {
			host = "unknown host"
		}
		cfg.Opener = fmt.Sprintf("%s, process %d", host, os.Getpid())
	}
	if len(cfg.Opener) > 256 {
		return fmt.Errorf("Config.Opener has %d bytes, at most 256", len(cfg.Opener))
	}
	return meta.CheckOpener(cfg.Opener)
}

// checkNodeAddress validates an entry of Config.Nodes, which is host:port or an HTTP URL. Without
// this check, a missing port would cause a confusing "connection refused" on port 80.
func checkNodeAddress(n string) error {
	hostport := n
	if scheme, rest, ok := strings.Cut(n, "://"); ok {
		if scheme != "http" {
			return fmt.Errorf("Config.Nodes has %q: the form is host:port; Config.Credentials selects TLS", n)
		}
		hostport = strings.TrimSuffix(rest, "/")
	}
	host, port, err := net.SplitHostPort(hostport)
	if err == nil {
		if _, perr := strconv.ParseUint(port, 10, 16); perr != nil || port == "0" {
			err = errors.New("no port number")
		} else if host == "" {
			err = errors.New("no host")
		}
	}
	if err != nil {
		return fmt.Errorf("Config.Nodes has %q: the form is host:port with the port of a log node, "+
			"for example 10.0.0.1:4460 or [fd00::1]:4460", n)
	}
	return nil
}

// ListingLag implements btrlog.Client.ListingLag.
func (c *Conn) ListingLag() time.Duration {
	switch _, prompt := c.Store.(objstore.PromptLister); {
	case c.Config.ListingLag != 0:
		return max(c.Config.ListingLag, 0)
	case prompt:
		return 0
	}
	return defaultListingLag
}

// openStore returns the answers of Config.Nodes, if it has had to ask them.
func (c *Conn) openStore(ctx context.Context) (*introductions, error) {
	switch {
	case c.Config.Store != nil:
		c.Store = c.Config.Store
		return nil, nil
	case c.Config.StoreURL != "":
		s, err := objstore.Open(ctx, c.Config.StoreURL)
		c.Store, c.ownsStore = s, err == nil
		return nil, err
	}
	urls := c.withAddresses(ctx, c.givenNodes())
	for i := range urls {
		urls[i] = "http://" + urls[i]
	}
	o := httpstore.Options{DialContext: hostnet.Dial(hostnet.Of(ctx))}
	if c.Credentials != nil {
		o.WrapTLS = func(t *http.Transport) httpstore.Transport { return auth.NewTransport(c.Credentials, t) }
		for i := range urls {
			urls[i] = "https" + strings.TrimPrefix(urls[i], "http")
		}
	}
	s, err := httpstore.New(urls, o)
	if err != nil {
		return nil, err
	}
	c.Store, c.ownsStore = nodeStore{s.(*httpstore.Store), c.Config.Timeout}, true
	switch {
	case c.Config.Root == "":
		return c.learnRoot(ctx, urls)
	case len(urls) > 1:
		return c.askIdentities(ctx, urls), nil
	}
	return nil, nil
}

// stayWithCluster keeps a client that reaches the store through nodes from those of other clusters.
func (c *Conn) stayWithCluster() {
	if s, ok := c.Store.(interface{ StayWith(cluster string) }); ok && c.ownsStore {
		s.StayWith(c.ClusterID())
	}
}

// Close implements btrlog.Client.Close.
func (c *Conn) Close() error {
	var err error
	c.closeOnce.Do(func() {
		c.cancel(failure.ErrClosed)
		c.Transport.Close()
		c.Records.Close()
		if c.ownsStore {
			err = failure.Wrap("close", "", c.Store.Close())
		}
	})
	return err
}

// Closed reports whether Close was called.
func (c *Conn) Closed() bool { return c.Ctx.Err() != nil }

// Now returns the current time on the clock of the protocol's state machines.
func (c *Conn) Now() protocol.Time { return c.Transport.Now() }

// CallContext returns the context for one call. It ends when the client closes, or after
// Config.Timeout if ctx has no deadline. That time restarts while a large body moves.
func (c *Conn) CallContext(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, release := c.untilClosed(ctx)
	ctx, done := bounded(ctx, c.Config.Timeout)
	return ctx, func() { done(); release() }
}

// StepsContext is like CallContext, for a call that makes several requests to the object store in
// a row. If ctx has no deadline, Config.Timeout restarts with each answer of a slow store.
func (c *Conn) StepsContext(ctx context.Context, op, log string) (context.Context, context.CancelFunc) {
	ctx, release := c.untilClosed(ctx)
	ctx, done := c.patient(ctx, op, log)
	return ctx, func() { done(); release() }
}

func (c *Conn) patient(ctx context.Context, op, log string) (context.Context, context.CancelFunc) {
	if _, has := ctx.Deadline(); has {
		return ctx, func() {}
	}
	return timelimit.Patient(ctx, c.Config.Timeout, func(request, work time.Duration) {
		c.Log.Warn(SlowStore, "call", op, "log", log,
			"last_request", request.Round(time.Millisecond), "so_far", work.Round(time.Second))
	})
}

func (c *Conn) untilClosed(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(c.Ctx, func() { cancel(failure.ErrClosed) })
	return ctx, func() { stop(); cancel(nil) }
}

func bounded(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	if _, has := ctx.Deadline(); has {
		return ctx, func() {}
	}
	return timelimit.Transfer(ctx, d)
}

// random64 uses crypto/rand, because log IDs and nonces must be unique across processes.
func random64() uint64 {
	var b [8]byte
	rand.Read(b[:]) // never fails: the program ends instead
	return binary.LittleEndian.Uint64(b[:])
}

// Finish converts the error of a call to an *Error. The kind is ErrClosed if the client has been
// closed.
func (c *Conn) Finish(op, log string, err error) error {
	if err != nil && c.Closed() && !errors.Is(err, failure.ErrClosed) {
		return &failure.Error{Kind: failure.ErrClosed, Op: op, Log: log, Err: err}
	}
	out := failure.Wrap(op, log, err)
	if e, ok := out.(*failure.Error); ok && c.Closed() &&
		e.Kind == failure.ErrUnavailable { // the close has ended a wait
		clone := *e
		clone.Kind, clone.Retryable = failure.ErrClosed, false
		return &clone
	}
	if e, ok := out.(*failure.Error); ok && len(e.Missing) > 0 {
		clone := *e // a writer may still refer to e
		return c.ExplainMissing(&clone)
	}
	return out
}

// ExplainMissing extends an error with any known reasons why the missing nodes did not reply.
func (c *Conn) ExplainMissing(e *failure.Error) *failure.Error {
	reasons, denied := c.Transport.Incompatible(e.Missing)
	if reasons != nil {
		e.Incompatible = reasons
	}
	if denied && e.Err != nil {
		e.Err = transport.Denied(e.Err)
		for _, reason := range reasons { // the transport keeps only their text
			if errors.Is(auth.ReadRefusal(errors.New(reason)), auth.ErrByPolicy) {
				e.Err = auth.ByPolicy(e.Err)
			}
		}
	}
	return e
}

// ObjectStore implements btrlog.Client.ObjectStore.
func (c *Conn) ObjectStore() (store objstore.Store, prefix string) {
	if c.Config.Root == "" {
		return c.Store, ""
	}
	return c.Store, c.Config.Root + "/"
}
