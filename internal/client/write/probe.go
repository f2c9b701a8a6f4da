package write

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Probe times requests to a writer's nodes that write nothing. They tell 'btrlog bench' how much of
// a commit is network, and need no right that the writer lacks. One goroutine uses a Probe.
type Probe struct {
	w       *Writer
	sources map[protocol.Member]*transport.Source

	mu       sync.Mutex // requests may outlast Measure
	shortest map[protocol.Member]time.Duration
}

type probeKey struct{}

// WithProbe returns a context for one open, and a Probe that works once that has succeeded. The
// probe travels in the context, so that no public type names it.
func WithProbe(ctx context.Context) (context.Context, *Probe) {
	p := &Probe{shortest: map[protocol.Member]time.Duration{}}
	return context.WithValue(ctx, probeKey{}, p), p
}

func attachProbe(ctx context.Context, w *Writer) {
	if p, ok := ctx.Value(probeKey{}).(*Probe); ok {
		p.w = w
	}
}

// RoundTrips has the times until a write quorum has answered three kinds of request.
type RoundTrips struct {
	// Direct takes the way of a small append. Like that, it waits while a shard writes for other
	// logs.
	Direct time.Duration
	// Shard and Host go by HTTP, which is slower. Only Shard waits for the shards.
	Shard, Host time.Duration
	// Best is what Direct would be if each node answered as quickly as it ever has. It has next to
	// no waits for a CPU, from which a whole quorum is seldom free at once.
	Best time.Duration
}

// probeTimeout is the time after which a request counts as lost.
const probeTimeout = 2 * time.Second

// Measure times each kind of request once. It reports false if a quorum has not answered all.
func (p *Probe) Measure(ctx context.Context) (_ RoundTrips, answered bool) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	poll := p.w.promisePoll()
	sources := p.sourcesOf(poll.members)
	// A heartbeat would take the same way, but its ack does not say which one it answers.
	readState := func(m protocol.Member) bool {
		sent := time.Now()
		if sources[m].Read(ctx, 0, probeTimeout) == nil {
			return false
		}
		p.note(m, time.Since(sent))
		return true
	}

	began := time.Now()
	answered = poll.quorumAgrees(ctx, readState)
	afterDirect := time.Now()
	// Cores that have slept make the next request slow, which would pass for a wait for the shards.
	answered = answered && poll.quorumAgrees(ctx, p.askHost)
	awake := time.Now()
	answered = answered && poll.stillPromised(ctx)
	afterShard := time.Now()
	answered = answered && poll.quorumAgrees(ctx, p.askHost)
	return RoundTrips{
		Direct: afterDirect.Sub(began), Shard: afterShard.Sub(awake), Host: time.Since(afterShard),
		Best: p.best(poll.quorum),
	}, answered
}

func (p *Probe) note(m protocol.Member, took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if old, known := p.shortest[m]; !known || took < old {
		p.shortest[m] = took
	}
}

// best returns zero until a quorum has answered.
func (p *Probe) best(quorum int) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if quorum < 1 || len(p.shortest) < quorum {
		return 0
	}
	return slices.Sorted(maps.Values(p.shortest))[quorum-1]
}

// sourcesOf keeps the sources, which learn the port of the log's shard. It changes no map that it
// has returned, because requests may outlast Measure.
func (p *Probe) sourcesOf(members protocol.Ensemble) map[protocol.Member]*transport.Source {
	sources := map[protocol.Member]*transport.Source{}
	for _, m := range members {
		sources[m] = cmp.Or(p.sources[m], p.w.client.Transport.NewSource(p.w.id, m))
	}
	p.sources = sources
	return sources
}

// askHost outlasts Measure, because a cancelled request would make its node suspect.
func (p *Probe) askHost(m protocol.Member) bool {
	ctx, cancel := context.WithTimeout(p.w.client.Ctx, probeTimeout)
	defer cancel()
	_, err := p.w.client.Transport.AskActivity(ctx, m.Node, "")
	return err == nil
}
