package kafka

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/access"
	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/coordinator"
	"github.com/btrlog/btrlog/integrations/kafka/internal/group"
	"github.com/btrlog/btrlog/integrations/kafka/internal/partition"
	"github.com/btrlog/btrlog/integrations/kafka/internal/peer"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/network/hostnet"
	"github.com/btrlog/btrlog/internal/tenancy"
	"github.com/btrlog/btrlog/own"
)

const defaultName = "kafka"

// Config configures a gateway. A zero field selects the default.
type Config struct {
	// Name is shared by the gateways of one Kafka cluster, and is part of its logs' names. It has
	// at most 20 letters, digits, '_' and '-'. The default is "kafka".
	Name string
	// ID is the broker's id, which no other running gateway may have.
	ID int32
	// Listen is host:port, by default 127.0.0.1:9092. Advertise is how clients reach that, as a
	// host or host:port. Metrics, if not empty, is where /metrics and /readyz are served.
	Listen, Advertise, Metrics string
	// ListenTCP, if not nil, opens the listeners in place of net.ListenTCP, for example to use
	// sockets that the program has inherited.
	ListenTCP func(*net.TCPAddr) (net.Listener, error)
	// Credentials is from 'btrlog cert issue --gateway'. With it, clients need TLS, and a password,
	// a token or a certificate. Without it, the gateway listens only on loopback, unless Insecure
	// is set.
	Credentials string
	Insecure    bool
	// AllowTLS12 admits clients that lack TLS 1.3.
	AllowTLS12 bool
	// Issuers, if not nil, fetches the keys of the issuers in discovery.json, in Credentials.
	Issuers Issuers
	// TokenAudience and TokenMaxLife should be those of the nodes.
	TokenAudience string
	TokenMaxLife  time.Duration
	// Survive and Replicas shape new logs, as in [btrlog.LogOptions]. Without Survive, a topic may
	// ask for more.
	Survive  btrlog.Profile
	Replicas int
	// Partitions is the size of a topic whose creator does not say, by default 1.
	Partitions int32
	// NoAutoCreate keeps a request for a topic's metadata from creating it.
	NoAutoCreate bool
	// Takeover is the silence after which a gateway is replaced: at least a second, by default two.
	Takeover time.Duration
	// MaintainEvery is the interval of retention and compaction, by default five minutes.
	MaintainEvery time.Duration
	Logger        *slog.Logger
	// Ready, if not nil, gets the advertised address once the gateway serves, and again in each new
	// home of its logs.
	Ready func(address string)
	// AtHome, if not nil, may set Credentials and Issuers for the cluster in which the gateway is
	// about to serve. It is called only if the client lists several clusters.
	AtHome func(home btrlog.Cluster, cfg *Config) error
	// MaxTransactionTimeout limits a producer's transaction.timeout.ms, and so how long one that
	// has died can hold consumers back. The default is an hour.
	MaxTransactionTimeout time.Duration
}

// Issuers keeps the keys of other issuers of tokens up to date. 'btrlog kafka' has one that uses
// OpenID Connect Discovery.
type Issuers interface {
	// Run passes each JWK set that it fetches to trust, until ctx ends.
	Run(ctx context.Context, trust func(issuer string, set []byte) error)
	// Await asks for a fetch, because a token has an unknown key. It returns nil once the function
	// known returns true, or the issuer has not listed that key. It must not wait for long.
	Await(ctx context.Context, issuer, keyID string, known func() bool) error
}

// complete fills in the defaults, and checks the result.
func (c *Config) complete() error {
	c.Name = cmp.Or(c.Name, defaultName)
	c.Listen = cmp.Or(c.Listen, "127.0.0.1:9092")
	c.Partitions = cmp.Or(c.Partitions, 1)
	c.Takeover = cmp.Or(c.Takeover, 2*time.Second)
	c.MaintainEvery = cmp.Or(c.MaintainEvery, 5*time.Minute)
	c.MaxTransactionTimeout = cmp.Or(c.MaxTransactionTimeout, time.Hour)
	c.Logger = cmp.Or(c.Logger, slog.Default())
	if c.ListenTCP == nil {
		c.ListenTCP = func(at *net.TCPAddr) (net.Listener, error) { return net.ListenTCP("tcp", at) }
	}
	switch {
	case len(c.Name) > 20 || tenancy.CheckLabel("name", c.Name) != nil:
		return errors.New("the name has at most 20 letters, digits, '_' and '-'")
	case c.ID < 0 || c.MaintainEvery < 0 || c.MaxTransactionTimeout < 0 || c.Takeover < catalog.MinSilence:
		return errors.New("the id and the intervals must not be negative, and a takeover needs at least a second")
	case c.Partitions < 0 || c.Partitions > catalog.MaxPartitions:
		return fmt.Errorf("a topic has 1 to %d partitions", catalog.MaxPartitions)
	}
	return nil
}

// gateway is what all connections share. Each field is either set before the first connection, or
// safe for concurrent use.
type gateway struct {
	cfg     Config
	ctx     context.Context // ends when the gateway stops serving
	stop    context.CancelCauseFunc
	client  *btrlog.Client
	catalog *catalog.Catalog
	guard   *access.Guard // nil without credentials

	// session is nil until the first join. Only Run's goroutine replaces it.
	session atomic.Pointer[catalog.Session]
	// online is the parent of each connection's context. Only watchSession ends and replaces it.
	online atomic.Pointer[context.Context]
	// isLeaving means that the gateway serves only until it has handed over its slots.
	isLeaving atomic.Bool

	partitions leaders[*partition.Partition]
	shards     leaders[*group.Shard]
	opening    chan struct{} // limits how many logs are being opened at once
	ahead      openAhead
	ends       ends
	copies     copies

	coordinators leaders[*coordinator.Coordinator] // of transactions; there is at most one
	peers        peer.Pool
	hasNewLogs   atomic.Bool // some were opened since watchCoordinator has looked

	// requestMemory and fetchMemory are apart, because a fetch may wait for one while it has the
	// other.
	requestMemory *access.Budget // bytes of large requests
	fetchMemory   *access.Budget // bytes of batches in replies
	aheadMemory   partition.AheadMemory
	checks        *access.Budget // produce requests whose batches are being checked
	searches      *access.Budget // searches for an offset by time
	decoding      sync.Mutex     // held while a large request is decoded; see parse

	counters counters
	warned   sync.Map // from each message to its *warning
}

// newGateway returns a gateway that outlasts ctx, because it serves while it leaves.
func newGateway(ctx context.Context, client *btrlog.Client, cfg Config) *gateway {
	ctx, stop := context.WithCancelCause(context.WithoutCancel(ctx))
	client = client.As(btrlog.Mark{Kind: catalog.Kind})
	halfOfCores := int64(runtime.GOMAXPROCS(0)+1) / 2
	g := &gateway{
		cfg:    cfg,
		ctx:    ctx,
		stop:   stop,
		client: client,
		catalog: &catalog.Catalog{
			Client:  client,
			Name:    cfg.Name,
			Logger:  cfg.Logger,
			Options: btrlog.LogOptions{Survive: cfg.Survive, Replicas: cfg.Replicas},
		},
		peers:         peer.Pool{Network: hostnet.Of(ctx)},
		opening:       make(chan struct{}, opensAtOnce),
		ahead:         newOpenAhead(),
		requestMemory: access.NewBudget(384<<20, 128<<20),
		fetchMemory:   access.NewBudget(512<<20, 128<<20),
		checks:        access.NewBudget(maxConnections, halfOfCores),
		searches:      access.NewBudget(64, 4),
	}
	g.prepareCopies()
	return g
}

// Run serves until ctx ends. It then hands its partitions to the other gateways, and returns nil.
// The client should serve only this gateway, and be closed afterwards. If it lists several
// clusters, the gateway follows its logs to each new home, and keeps its addresses.
func Run(ctx context.Context, client *btrlog.Client, cfg Config) error {
	ctx = retry.HideCause(ctx)
	if err := cfg.complete(); err != nil {
		return fmt.Errorf("%w: %w", btrlog.ErrInvalid, err)
	}
	if client.HasSeveralClusters() {
		return followCatalog(ctx, client, cfg)
	}
	return newGateway(ctx, client, cfg).run(ctx)
}

// run serves in one cluster, and leaves it when ctx ends.
func (g *gateway) run(ctx context.Context) (err error) {
	defer g.stop(nil)
	cfg := g.cfg
	if cfg.Credentials != "" {
		if g.guard, err = access.Open(ctx, g.client, g.accessConfig()); err != nil {
			return err
		}
		g.peers.TLS = g.guard.PeerTLS(g.catalog.Log())
	}
	defer g.peers.CloseIdle(0)

	// The addresses come first, so that a wrong one fails before the catalog is founded or its
	// writer is fenced.
	listener, err := g.listen(cfg.Listen)
	if err != nil {
		return err
	}
	self, err := g.identity(listener.Addr().(*net.TCPAddr))
	if err != nil {
		return err
	}
	if err := g.serveMetrics(); err != nil {
		return err
	}

	if err := g.catalog.Open(ctx); err != nil {
		return err
	}

	var work sync.WaitGroup
	defer work.Wait()
	// The catalog is followed beyond the end of ctx, because leaving the cluster changes it.
	following, unfollow := context.WithCancel(context.WithoutCancel(ctx))
	defer unfollow()
	work.Go(func() { g.stop(g.catalog.Follow(following)) })

	err = g.join(ctx, self)
	if err == nil {
		g.reserveOffsetsTopic(ctx)
		g.startTasks(&work) // sets g.online, which connections need
		work.Go(func() { g.accept(listener) })
		if cfg.Ready != nil {
			cfg.Ready(net.JoinHostPort(self.Host, fmt.Sprint(self.Port)))
		}
		err = g.stayMember(ctx, self)
	}

	// The deferred wait ends only when the tasks and the connections have been stopped.
	g.stop(err)
	if ctx.Err() != nil {
		return nil
	}
	return context.Cause(g.ctx) // err, unless following the catalog failed first
}

func (g *gateway) accessConfig() access.Config {
	audience := cmp.Or(g.cfg.TokenAudience, tenancy.DefaultAudience)
	cfg := access.Config{
		Dir:     g.cfg.Credentials,
		Rules:   tenancy.TokenRules{Audience: audience, MaxLife: g.cfg.TokenMaxLife},
		TLS12:   g.cfg.AllowTLS12,
		LoginOf: func(name string) *access.Login { return g.catalog.View().Users[name] },
	}
	if g.cfg.Issuers != nil {
		cfg.AwaitKey = g.cfg.Issuers.Await
	}
	return cfg
}

// ErrExposed means that a gateway without credentials was asked to listen beyond loopback.
var ErrExposed = errors.New("without credentials, a gateway listens only on loopback")

// listen returns a listener that is closed when the gateway stops.
func (g *gateway) listen(address string) (net.Listener, error) {
	at, err := net.ResolveTCPAddr("tcp", address)
	if err != nil {
		return nil, fmt.Errorf("%w; give HOST:PORT to listen at", err)
	}
	if g.guard == nil && !g.cfg.Insecure && !at.IP.IsLoopback() {
		return nil, fmt.Errorf("%s: %w", address, ErrExposed)
	}
	l, err := g.cfg.ListenTCP(at)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(g.ctx, func() { _ = l.Close() })
	if g.guard != nil {
		return tls.NewListener(l, g.guard.TLS()), nil
	}
	return l, nil
}

// identity returns the id and the address that clients are told. What Advertise leaves out comes
// from the listener, whose port the system may have chosen.
func (g *gateway) identity(listener *net.TCPAddr) (catalog.Gateway, error) {
	host, port, err := net.SplitHostPort(g.cfg.Advertise)
	if err != nil { // it is empty, or only a host
		listening, _, _ := net.SplitHostPort(g.cfg.Listen)
		host = cmp.Or(g.cfg.Advertise, listening)
		port = strconv.Itoa(listener.Port)
	}
	number, err := strconv.ParseUint(port, 10, 16)
	if err != nil || number == 0 || host == "" || net.ParseIP(host).IsUnspecified() {
		address := net.JoinHostPort(host, port)
		return catalog.Gateway{}, fmt.Errorf("clients cannot connect to %s; name an address to advertise", address)
	}
	if g.guard != nil {
		g.warn("clients will refuse this gateway's certificate; advertise one of its hosts", g.guard.Covers(host))
	}
	return catalog.Gateway{ID: g.cfg.ID, Host: host, Port: int32(number)}, nil
}

// join begins a new session. It outlasts outages, but not another process with the same id.
func (g *gateway) join(ctx context.Context, self catalog.Gateway) error {
	// Without a session there is nothing to hand over, so the end of ctx stops the gateway at once.
	defer context.AfterFunc(ctx, func() { g.stop(context.Cause(ctx)) })()
	giveUp := time.Now().Add(10 * g.cfg.Takeover)
	var refusal error
	err := own.Persist(g.ctx, g.catalog.Membership(self.ID, g.cfg.Takeover), func() error {
		session, err := g.catalog.Join(g.ctx, self, g.cfg.Takeover)
		taken := errors.Is(err, btrlog.ErrWriterActive)
		switch {
		case err == nil:
			g.session.Store(session)
		case taken && time.Now().After(giveUp):
			return fmt.Errorf("another gateway has the id %d; choose another: %v", self.ID, err)
		case taken:
			g.warn("a gateway with this id has not fallen silent yet; if it still runs, choose another --id", err)
		case catalog.Passes(err):
			giveUp = time.Now().Add(10 * g.cfg.Takeover) // an outage does not count against the id
			return &btrlog.Error{Kind: btrlog.ErrUnavailable, Op: "join", Retryable: true, Err: err}
		default: // also an outage that only an operator can end, which a standby would outlast
			refusal = err
			return nil
		}
		return err
	})
	return cmp.Or(refusal, err)
}

// stayMember runs one session after another until ctx ends or the gateway fails, and then leaves
// the cluster.
func (g *gateway) stayMember(ctx context.Context, self catalog.Gateway) error {
	staying, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(g.ctx, cancel)()
	for {
		g.session.Load().Run(staying)
		if staying.Err() != nil {
			g.leave(context.Cause(ctx))
			return nil
		}
		g.cfg.Logger.Warn("this gateway was replaced, and joins again")
		if err := g.join(ctx, self); err != nil {
			return err
		}
	}
}

// warning is the recent history of one message.
type warning struct {
	logged  atomic.Int64 // in Unix nanoseconds
	omitted atomic.Int64 // since then
}

// warn logs each message at most once in ten seconds, and then says how often it has left it out.
// It does nothing without an error, after a cancellation, or while the gateway stops.
func (g *gateway) warn(message string, err error) {
	if err == nil || g.ctx.Err() != nil || errors.Is(err, context.Canceled) {
		return
	}
	stored, _ := g.warned.LoadOrStore(message, new(warning))
	w := stored.(*warning)
	last := w.logged.Load()
	now := time.Now().UnixNano()
	if time.Duration(now-last).Abs() < 10*time.Second || !w.logged.CompareAndSwap(last, now) {
		w.omitted.Add(1)
		return
	}
	details := []any{"error", err}
	if omitted := w.omitted.Swap(0); omitted > 0 {
		details = append(details, "omitted_before", omitted)
	}
	g.cfg.Logger.Warn(message, details...)
}
