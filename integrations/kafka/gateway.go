// Package kafka is a gateway that speaks Kafka's protocol, and keeps everything in BtrLog. One
// partition is one log, and an acknowledgement means that a quorum has the batch on disk. Any
// number of gateways share the partitions, and take over from each other by fencing. docs/KAFKA.md
// says what is supported.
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
	"github.com/btrlog/btrlog/integrations/kafka/internal/group"
	"github.com/btrlog/btrlog/integrations/kafka/internal/partition"
	"github.com/btrlog/btrlog/internal/auth"
)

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
	// Credentials is from 'btrlog cert issue --gateway'. With it, clients need TLS, and SASL with a
	// token. Without it, the gateway listens only on loopback, unless Insecure is set.
	Credentials string
	Insecure    bool
	// TokenAudience and TokenMaxLife should be those of the nodes.
	TokenAudience string
	TokenMaxLife  time.Duration
	// Survive and Replicas shape new logs, as in [btrlog.LogOptions].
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
	// Ready, if not nil, gets the advertised address once the gateway serves.
	Ready func(address string)
}

type gateway struct {
	Config
	ctx     context.Context // ends when the gateway stops serving
	client  *btrlog.Client
	catalog *catalog.Catalog
	guard   *access.Guard
	session atomic.Pointer[catalog.Session]
	online  atomic.Pointer[context.Context] // ends the connections; see watchSession

	partitions leaders[*partition.Partition]
	shards     leaders[*group.Shard]
	opening    chan struct{}
	// requestMemory and fetchMemory are apart, because a fetch may wait for one while it has the
	// other.
	requestMemory, fetchMemory *access.Budget
	checks, searches           *access.Budget // of batches, and by time
	decoding                   sync.Mutex
	counters                   counters
	warned                     sync.Map
}

func (c *Config) complete() error {
	c.Name, c.Listen, c.Partitions = cmp.Or(c.Name, "kafka"), cmp.Or(c.Listen, "127.0.0.1:9092"),
		cmp.Or(c.Partitions, 1)
	c.Takeover, c.MaintainEvery = cmp.Or(c.Takeover, 2*time.Second), cmp.Or(c.MaintainEvery, 5*time.Minute)
	c.Logger = cmp.Or(c.Logger, slog.Default())
	switch {
	case len(c.Name) > 20 || auth.CheckLabel("name", c.Name) != nil:
		return errors.New("the name has at most 20 letters, digits, '_' and '-'")
	case c.ID < 0 || c.MaintainEvery < 0 || c.Takeover < catalog.MinSilence:
		return errors.New("the id and the intervals must not be negative, and a takeover needs at least a second")
	case c.Partitions < 0 || c.Partitions > catalog.MaxPartitions:
		return fmt.Errorf("a topic has 1 to %d partitions", catalog.MaxPartitions)
	}
	return nil
}

// ErrExposed means that a gateway without credentials was asked to listen beyond loopback.
var ErrExposed = errors.New("without credentials, a gateway listens only on loopback")

// listen returns a listener that is closed when the gateway stops.
func (g *gateway) listen(address string) (net.Listener, error) {
	at, err := net.ResolveTCPAddr("tcp", address)
	if err != nil {
		return nil, fmt.Errorf("%w; give HOST:PORT to listen at", err)
	}
	if g.guard == nil && !g.Insecure && !at.IP.IsLoopback() {
		return nil, fmt.Errorf("%s: %w", address, ErrExposed)
	}
	l, err := net.ListenTCP("tcp", at)
	if err != nil {
		return nil, err
	}
	if context.AfterFunc(g.ctx, func() { _ = l.Close() }); g.guard != nil {
		return tls.NewListener(l, g.guard.TLS()), nil
	}
	return l, nil
}

func (g *gateway) identity(at *net.TCPAddr) (catalog.Gateway, error) {
	listening, _, _ := net.SplitHostPort(g.Listen)
	host, port, err := net.SplitHostPort(g.Advertise)
	if err != nil {
		host, port = cmp.Or(g.Advertise, listening), strconv.Itoa(at.Port)
	}
	number, err := strconv.ParseUint(port, 10, 16)
	if err != nil || number == 0 || host == "" || net.ParseIP(host).IsUnspecified() {
		err = fmt.Errorf("clients cannot connect to %s; name an address to advertise", net.JoinHostPort(host, port))
	}
	if g.guard != nil && err == nil {
		g.warn("clients will refuse this gateway's certificate; advertise one of its hosts", g.guard.Covers(host))
	}
	return catalog.Gateway{ID: g.ID, Host: host, Port: int32(number)}, err
}

// Run serves until ctx ends. It then hands its partitions to the other gateways, and returns nil.
// The client should serve only this gateway, and be closed afterwards.
func Run(ctx context.Context, client *btrlog.Client, cfg Config) (err error) {
	if err := cfg.complete(); err != nil {
		return fmt.Errorf("%w: %w", btrlog.ErrInvalid, err)
	}
	serving, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	g := &gateway{Config: cfg, ctx: serving, client: client, opening: make(chan struct{}, 32),
		requestMemory: access.NewBudget(384<<20, 128<<20), fetchMemory: access.NewBudget(512<<20, 128<<20),
		checks: access.NewBudget(maxConnections, int64(runtime.GOMAXPROCS(0)+1)/2), searches: access.NewBudget(64, 4),
		catalog: &catalog.Catalog{Client: client, Name: cfg.Name, Logger: cfg.Logger,
			Options: btrlog.LogOptions{Survive: cfg.Survive, Replicas: cfg.Replicas}}}
	if cfg.Credentials != "" {
		rules := auth.TokenRules{Audience: cmp.Or(cfg.TokenAudience, auth.DefaultAudience), MaxLife: cfg.TokenMaxLife}
		if g.guard, err = access.Open(ctx, client, cfg.Credentials, rules); err != nil {
			return err
		}
	}
	listener, err := g.listen(cfg.Listen)
	if err != nil {
		return err
	}
	self, err := g.identity(listener.Addr().(*net.TCPAddr))
	if err = cmp.Or(err, g.serveMetrics()); err == nil {
		err = g.catalog.Open(ctx)
	}
	if err != nil {
		return err
	}
	var work sync.WaitGroup
	defer work.Wait()
	following, unfollow := context.WithCancel(context.WithoutCancel(ctx)) // leaving needs the catalog
	defer unfollow()
	work.Go(func() { stop(g.catalog.Follow(following)) })
	if err = g.join(self); err == nil {
		g.reserveOffsetsTopic()
		g.startChores(&work)
		if work.Go(func() { g.accept(listener) }); cfg.Ready != nil {
			cfg.Ready(net.JoinHostPort(self.Host, fmt.Sprint(self.Port)))
		}
		err = g.stayMember(self)
	}
	if stop(err); ctx.Err() != nil {
		return nil
	}
	return context.Cause(serving)
}

// join outlasts outages, but not another process with the same id.
func (g *gateway) join(self catalog.Gateway) error {
	for giveUp := time.Now().Add(10 * g.Takeover); g.ctx.Err() == nil; catalog.Pause(g.ctx, 100*time.Millisecond) {
		s, err := g.catalog.Join(g.ctx, self, g.Takeover)
		switch taken := errors.Is(err, btrlog.ErrWriterActive); {
		case err == nil:
			g.session.Store(s)
			return nil
		case taken && time.Now().After(giveUp):
			return fmt.Errorf("another gateway has the id %d; choose another: %v", self.ID, err)
		case taken:
			g.warn("a gateway with this id has not fallen silent yet; if it still runs, choose another --id", err)
		case catalog.Passes(err):
			giveUp = time.Now().Add(10 * g.Takeover)
			g.warn("waiting for the cluster", err)
		default:
			return err
		}
	}
	return g.ctx.Err()
}

func (g *gateway) stayMember(self catalog.Gateway) error {
	for g.session.Load().Run(g.ctx); g.ctx.Err() == nil; g.session.Load().Run(g.ctx) {
		g.Logger.Warn("this gateway was replaced, and joins again")
		if err := g.join(self); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(g.ctx), 10*time.Second)
	defer cancel()
	if err := g.session.Load().Leave(ctx); err != nil {
		g.Logger.Warn("cannot hand over the partitions; the others will take them", "error", err)
	}
	g.release(ctx)
	return nil
}

// warn logs each message at most once in ten seconds.
func (g *gateway) warn(message string, err error) {
	if err == nil || g.ctx.Err() != nil || errors.Is(err, context.Canceled) {
		return
	}
	if last, ok := g.warned.Load(message); !ok || time.Since(last.(time.Time)) > 10*time.Second {
		g.warned.Store(message, time.Now())
		g.Logger.Warn(message, "error", err)
	}
}
