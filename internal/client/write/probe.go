package write

import (
	"cmp"
	"context"
	"time"

	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Probe times requests to a writer's nodes that write nothing. They tell 'btrlog bench' how much of
// a commit is network, and need no right that the writer lacks. One goroutine uses a Probe.
type Probe struct {
	w       *Writer
	sources map[protocol.Member]*transport.Source
}

type probeKey struct{}

// WithProbe returns a context for one open, and a Probe that works once that has succeeded. The
// probe travels in the context, so that no public type names it.
func WithProbe(ctx context.Context) (context.Context, *Probe) {
	p := new(Probe)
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
}

// probeTimeout is the time after which a request counts as lost.
const probeTimeout = 2 * time.Second

// Measure sends each kind of request once. It reports false if a quorum has not answered all.
func (p *Probe) Measure(ctx context.Context) (_ RoundTrips, answered bool) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	poll := p.w.promisePoll()
	sources := p.sourcesOf(poll.members)
	// A heartbeat would take the same way, but its ack does not say which one it answers.
	readState := func(m protocol.Member) bool { return sources[m].Read(ctx, 0, probeTimeout) != nil }

	began := time.Now()
	answered = poll.quorumAgrees(ctx, readState)
	afterDirect := time.Now()
	answered = answered && poll.stillPromised(ctx)
	afterShard := time.Now()
	answered = answered && poll.quorumAgrees(ctx, p.askHost)
	return RoundTrips{afterDirect.Sub(began), afterShard.Sub(afterDirect), time.Since(afterShard)}, answered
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
