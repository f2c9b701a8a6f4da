package btrlog

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/sparselog"
	"github.com/btrlog/btrlog/internal/storecount"
	"github.com/btrlog/btrlog/internal/transport"
	"github.com/btrlog/btrlog/internal/wire"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/httpstore"
	_ "github.com/btrlog/btrlog/objstore/localdir" // file:// works out of the box
)

const defaultTimeout = 10 * time.Second

// minDatagram is the lowest Config.MaxDatagramBytes. Every small message of an open must fit.
const minDatagram = 512

const identityPath = "/btrlog/v1/identity"

// readAhead is how many records of logs are read at the same time in a listing: enough for 100,000
// in 10 s from a store that takes 20 ms for each. Nodes serve one client more than that.
const readAhead = 250

// defaultListingLag is the lag for stores that do not specify one. Nodes keep the sources of merged
// packs for the same time.
const defaultListingLag = 5 * time.Minute

// Client is a process's connection to a cluster: one UDP socket, one receiver and one HTTP/2 connection per
// node, shared by all its logs. All methods may be called concurrently.
type Client struct {
	cfg     Config
	log     *sparselog.Logger
	store   objstore.Store
	owned   bool // the store is closed with the client
	cat     *meta.Catalog
	cluster wire.ClusterID

	transport *transport.Transport

	ctx    context.Context // ends with Close; parent of everything in the background
	cancel context.CancelCauseFunc

	trims trims

	counters counters
	requests requests
	history  historyLimits

	// optionsFor is how long a writer relies on the options that it has read.
	optionsFor time.Duration

	closeOnce sync.Once
}

// Connect opens the store, reads the cluster's record and starts to receive. The Client outlives ctx; ctx
// bounds only this call, with Config.Timeout when it has no deadline. Errors: ErrInvalid, ErrUnavailable; nothing is left running.
func Connect(ctx context.Context, cfg Config) (*Client, error) {
	const op = "connect"
	if err := cfg.check(); err != nil {
		return nil, &Error{Kind: ErrInvalid, Op: op, Err: err}
	}
	ctx, done := bounded(ctx, cfg.Timeout)
	defer done()
	c := &Client{cfg: cfg, log: sparselog.New(cfg.Logger),
		history: historyLimits{protocol.DefaultHistoryLimit, protocol.RefuseHistory}, optionsFor: 10 * time.Minute}
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	c.requests.metadata = storecount.New("metadata", &c.requests.health)
	c.requests.archive = storecount.New("archive", &c.requests.health)
	c.transport = transport.New(c.ctx,
		transport.Config{Log: c.log, Timeout: cfg.Timeout, MaxDatagramBytes: cfg.MaxDatagramBytes})
	fail := func(kind error, err error) (*Client, error) {
		c.cancel(ErrClosed)
		c.transport.Close()
		if c.owned && c.store != nil {
			_ = c.store.Close() // it is the first error that counts
		}
		_, _, retryable := kindOf(err)
		return nil, &Error{Kind: kind, Op: op, Retryable: retryable && kind == ErrUnavailable, Err: err}
	}
	if err := c.openStore(ctx); err != nil {
		return fail(ErrUnavailable, err)
	}
	cat, err := meta.New(c.requests.metadata.Wrap(c.store),
		meta.Config{Root: c.cfg.Root, Random: random64, Now: time.Now, Sleep: sleep, Ahead: readAhead})
	if err != nil {
		return fail(ErrInvalid, err)
	}
	c.cat = cat
	cluster, err := cat.LoadCluster(ctx)
	if errors.Is(err, meta.ErrNotFound) {
		err = fmt.Errorf("there is no cluster at root %q of %s: no log node has started with this store yet, or store or root are others", cfg.Root, c.store)
	}
	if err != nil {
		return fail(ErrUnavailable, err)
	}
	c.cluster = wire.ClusterID(cluster.ID)
	if err := c.transport.Start(c.cluster, cat); err != nil {
		return fail(ErrUnavailable, err)
	}
	return c, nil
}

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
		return fmt.Errorf("timeout %v, largest datagram %d bytes (at least %d)", cfg.Timeout, cfg.MaxDatagramBytes, minDatagram)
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
	return nil
}

// checkNodeAddress looks at an entry of Config.Nodes: host:port, or the same as a URL. A missing port would not be noticed
// before a node is asked, and then as a connection refused at HTTP's own.
func checkNodeAddress(n string) error {
	hostport := n
	if scheme, rest, ok := strings.Cut(n, "://"); ok {
		if scheme != "http" {
			return fmt.Errorf("Config.Nodes has %q: nodes speak http only; the form is host:port", n)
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
		return fmt.Errorf("Config.Nodes has %q: the form is host:port with the port of a log node, for example 10.0.0.1:4460 or [fd00::1]:4460", n)
	}
	return nil
}

// ListingLag returns the longest time by which the client expects listings of the object store to
// lag behind its writes: Config.ListingLag or, if that is zero, its default.
func (c *Client) ListingLag() time.Duration {
	switch _, prompt := c.store.(objstore.PromptLister); {
	case c.cfg.ListingLag != 0:
		return max(c.cfg.ListingLag, 0)
	case prompt:
		return 0
	}
	return defaultListingLag
}

func (c *Client) openStore(ctx context.Context) error {
	switch {
	case c.cfg.Store != nil:
		c.store = c.cfg.Store
		return nil
	case c.cfg.StoreURL != "":
		s, err := objstore.Open(ctx, c.cfg.StoreURL)
		c.store, c.owned = s, err == nil
		return err
	}
	urls := make([]string, len(c.cfg.Nodes))
	for i, n := range c.cfg.Nodes {
		if urls[i] = n; !strings.Contains(n, "://") {
			urls[i] = "http://" + n
		}
	}
	s, err := httpstore.New(urls, httpstore.Options{})
	if err != nil {
		return err
	}
	c.store, c.owned = s, true
	if c.cfg.Root == "" {
		c.cfg.Root, err = c.rootOf(ctx, urls)
	}
	return err
}

// startingPause is between two questions to nodes that all are starting, as far as they answer.
const startingPause = 50 * time.Millisecond

// rootOf asks the nodes for the prefix of the cluster's keys until one answers. A node that says that it is starting is
// waited for: a program that begins together with its cluster is as common as one that begins later.
func (c *Client) rootOf(ctx context.Context, urls []string) (string, error) {
	var waiting error
	for {
		root, starting, err := c.askRoot(ctx, urls)
		if ctx.Err() != nil && waiting != nil {
			return "", waiting // why it took so long, not that the time is over
		}
		if err == nil || !starting {
			return root, err
		}
		if waiting = err; sleep(ctx, startingPause) != nil {
			return "", waiting
		}
	}
}

// identity is what a node says of itself, as far as a client needs it.
type identity struct {
	Root string
	Lag  *int64 `json:"listing_lag_ms"` // older nodes do not say it

	starting bool // the node cannot answer yet
}

// askRoot asks all nodes at once, and takes the first answer: one that hangs holds up nobody.
// starting: one of them says that it cannot answer yet.
func (c *Client) askRoot(ctx context.Context, urls []string) (root string, starting bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	type answer struct {
		id  identity
		err error
	}
	answers := make(chan answer, len(urls))
	for _, u := range urls {
		go func() {
			id, err := c.askIdentity(ctx, u)
			answers <- answer{id, err}
		}()
	}
	var errs []error
	for range urls {
		a := <-answers
		if a.err == nil {
			if a.id.Lag != nil && c.cfg.ListingLag == 0 {
				if c.cfg.ListingLag = time.Duration(*a.id.Lag) * time.Millisecond; *a.id.Lag == 0 {
					c.cfg.ListingLag = -1 // never
				}
			}
			return a.id.Root, false, nil
		}
		starting = starting || a.id.starting
		errs = append(errs, a.err)
	}
	return "", starting, fmt.Errorf("no node says who it is: %w", errors.Join(errs...))
}

func (c *Client) askIdentity(ctx context.Context, url string) (id identity, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url+identityPath, nil)
	if err != nil {
		return id, err
	}
	resp, err := c.transport.HTTP().Do(req)
	if err != nil {
		return id, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		id.starting = resp.StatusCode == http.StatusServiceUnavailable
		why, _ := io.ReadAll(io.LimitReader(resp.Body, 512)) // only for the message
		return id, fmt.Errorf("%s: %s: %s", url, resp.Status, bytes.TrimSpace(why))
	}
	return id, json.NewDecoder(io.LimitReader(resp.Body, 64<<10)).Decode(&id)
}

// Close ends every Writer (as lost, without draining: Close those first), every wait and every background goroutine, and
// closes the sockets. Later calls of anything return ErrClosed. It is idempotent and returns an error only of the store's Close.
func (c *Client) Close() error {
	var err error
	c.closeOnce.Do(func() {
		c.cancel(ErrClosed)
		c.transport.Close()
		if c.owned {
			err = wrap("close", "", c.store.Close())
		}
	})
	return err
}

func (c *Client) closed() bool { return c.ctx.Err() != nil }

func closedError(op, log string) error { return &Error{Kind: ErrClosed, Op: op, Log: log} }

// now is the clock of the protocol machines.
func (c *Client) now() protocol.Time { return c.transport.Now() }

// call bounds ctx by Config.Timeout if it has no deadline, and by the life of the client.
func (c *Client) call(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, done := bounded(ctx, c.cfg.Timeout)
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(c.ctx, func() { cancel(ErrClosed) })
	return ctx, func() { stop(); cancel(nil); done() }
}

func bounded(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	if _, has := ctx.Deadline(); has {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, d)
}

// random64 draws from the system's source: log ids and nonces must not repeat over processes.
func random64() uint64 {
	var b [8]byte
	rand.Read(b[:]) // never fails: the program ends instead
	return binary.LittleEndian.Uint64(b[:])
}

func sleep(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// finish turns the error of a call into one of this package, and says so when it was Close that ended it.
func (c *Client) finish(op, log string, err error) error {
	if err != nil && c.closed() && !errors.Is(err, ErrClosed) {
		return &Error{Kind: ErrClosed, Op: op, Log: log, Err: err}
	}
	out := wrap(op, log, err)
	if e, ok := out.(*Error); ok && len(e.Missing) > 0 {
		if odd := c.transport.Incompatible(e.Missing); odd != nil {
			told := *e // e may be kept by a writer
			told.Incompatible = odd
			return &told
		}
	}
	return out
}
