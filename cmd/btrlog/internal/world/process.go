package world

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"net/url"
	"slices"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/network/hostnet"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/memnet"
	"github.com/btrlog/btrlog/objstore"
)

// storeScheme lets a command line name the bucket of a region, as world://east.
const storeScheme = "world"

func init() {
	cli.OtherBackends[storeScheme] = true
	objstore.Register(storeScheme, func(ctx context.Context, u *url.URL) (objstore.Store, error) {
		p, ok := ctx.Value(processKey{}).(*process)
		if !ok {
			return nil, errors.New("only a process of the world can open this store")
		}
		return p.store(p.world.region(u.Host)), nil
	})
}

type processKey struct{}

// process is a node, a command or a program, as far as the world can tell them apart.
type process struct {
	world *world
	name  string
	addr  netip.Addr
	host  *memnet.Host
	began time.Time
	keys  *btrlog.KeyRing // of its clients, or nil
	// daemon is empty for commands and users, and machine is nil for all but nodes.
	daemon  daemon
	machine *machine
	// isOperator means that it runs a command for a step.
	isOperator bool
	// leavesParts means that a log which it creates is of no use until it says so.
	leavesParts bool
	// ctx carries the process and its network to the product. It ends when the process is killed.
	ctx    context.Context
	cancel func()
	// moments counts the requests to all buckets, and can stop the process at one.
	moments cluster.Tripwire
	// requests counts them too, and can be read while the process is stopped.
	requests atomic.Int64

	// The ledger's lock guards the rest.
	consents []consent
	// meant has the log that each name had when the process first found one there.
	meant   map[place]protocol.LogID
	changes []change
	// decisive has the moment before each write that has destroyed records, or has begun to keep
	// some.
	decisive []int
}

// newProcess starts one on a machine of its own.
func (w *world) newProcess(name string, r *region) *process {
	w.mu.Lock()
	number := len(w.processes)
	w.mu.Unlock()
	return w.newProcessAt(name, r.address(clientKind, number))
}

func (w *world) newProcessAt(name string, addr netip.Addr) *process {
	p := &process{world: w, name: name, addr: addr, host: w.network.Host(addr), meant: map[place]protocol.LogID{}}
	p.began = time.Now()
	p.ctx, p.cancel = context.WithCancel(hostnet.With(context.WithValue(w.ctx, processKey{}, p), p.host))
	w.mu.Lock()
	defer w.mu.Unlock()
	w.processes = append(w.processes, p)
	return p
}

// kill first cuts the process off, so that nothing of its shutdown reaches the world.
func (p *process) kill() {
	p.moments.Cut()
	p.host.Kill()
	p.cancel()
}

// created reports whether the process has created a log. The caller holds the ledger's lock.
func (p *process) created(id protocol.LogID) bool {
	return slices.ContainsFunc(p.changes, func(c change) bool { return c.before == nil && c.after.ID == id })
}

// noteDecisive marks the present request. The caller holds the ledger's lock.
func (p *process) noteDecisive() { p.decisive = append(p.decisive, 2*int(p.requests.Load())-1) }

func (p *process) store(r *region) objstore.Store {
	return p.moments.Also(&link{process: p, bucket: r.bucket})
}

// connect returns a client with all rights, which closes when the process is killed.
func (p *process) connect(r *region) (*btrlog.Client, error) {
	return p.connectWith(btrlog.Config{
		Store:       p.store(r),
		Credentials: btrlog.Credentials{Dir: p.world.credentials("admin")},
	})
}

// connectToAll is like connect, for a client that lists all regions.
func (p *process) connectToAll() (*btrlog.Client, error) {
	var cfg btrlog.Config
	for _, r := range p.world.regions {
		cfg.Clusters = append(cfg.Clusters, btrlog.Cluster{
			Name:        r.name,
			Store:       p.store(r),
			Credentials: btrlog.Credentials{Dir: p.world.credentials("admin")},
		})
	}
	return p.connectWith(cfg)
}

func (p *process) connectWith(cfg btrlog.Config) (*btrlog.Client, error) {
	cfg.Opener = p.name
	cfg.Keys = p.keys
	cfg.AcceptLag = true // the oracles know what each copy owes
	cfg.Logger = p.logger()
	client, err := btrlog.Connect(p.ctx, cfg)
	if err != nil {
		return nil, err
	}
	p.world.background.Go(func() {
		<-p.ctx.Done()
		_ = client.Close() // its process is dead
	})
	return client, nil
}

// Write puts what a process says into the trace, unless that is dead.
func (p *process) Write(text []byte) (int, error) {
	if p.ctx.Err() == nil {
		p.world.note("  %s: %s", p.name, text)
	}
	return len(text), nil
}

func (p *process) logger() *slog.Logger {
	withoutTime := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Attr{}
		}
		return a
	}
	return slog.New(slog.NewTextHandler(p, &slog.HandlerOptions{Level: slog.LevelWarn, ReplaceAttr: withoutTime}))
}
