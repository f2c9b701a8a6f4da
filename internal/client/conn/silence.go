package conn

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// NeverHeard is the silence of a log that was never opened. Adding to it does not overflow.
	NeverHeard = time.Duration(math.MaxInt64 / 2)
	// silenceSlack is how much the nodes' reports may differ and still count as agreeing. A
	// heartbeat that is in flight or lost must not make a query wait for the slowest node.
	silenceSlack = 250 * time.Millisecond
	// tieTimeout is how long a query waits for the remaining nodes if the others disagree.
	tieTimeout = 500 * time.Millisecond
)

// Silence is the combined report of a log's nodes.
type Silence struct {
	Duration time.Duration
	Promised protocol.Epoch // the highest of any node
	Deleted  bool
}

// Outdates reports whether the log's metadata may have changed since rec was read. A move and a
// deletion both begin with a new promise.
func (s Silence) Outdates(rec *meta.LogRecord) bool {
	installed := rec.History.Last().Epoch
	forgotten := s.Promised < installed
	// The old nodes are not told when an open completes on other nodes. They just stop receiving
	// messages from it.
	mayHaveLeft := installed < rec.Epoch && s.Duration > silenceSlack
	return rec.Ensemble == "" || s.Promised > rec.Epoch || s.Deleted || forgotten || mayHaveLeft
}

// silenceReply is the result of asking one node.
type silenceReply struct {
	wire.Silence
	node protocol.NodeID
	err  error
}

// AskSilence queries the recorded nodes of a log. If the nodes argument is empty, AskSilence looks
// the nodes up. The result may be too short by silenceSlack, unless that would put it below need.
func (c *Conn) AskSilence(
	ctx context.Context, rec *meta.LogRecord, nodes protocol.Ensemble, need time.Duration,
) (_ Silence, err error) {
	if rec.Epoch == 0 {
		return Silence{Duration: NeverHeard}, nil
	}
	if len(nodes) == 0 { // during the first open, all clients arrive at the same default placement
		if nodes, err = c.homeOf(ctx, rec); err != nil {
			return Silence{}, err
		}
	}
	t := silenceTally{nodes: len(nodes), qw: min(rec.Options.Qw, len(nodes))}
	replies := make(chan silenceReply, len(nodes))
	awaited := make(map[protocol.NodeID]bool) // the nodes that are worth waiting for in a tie
	for _, m := range nodes {
		t.missing = append(t.missing, string(m.Node))
		if !c.Transport.SeemsDown(m.Node) {
			awaited[m.Node] = true
		}
		c.Transport.Go(func() { // if the client is closed, ctx ends
			s, err := c.Transport.AskSilence(m, rec.ID, rec.Epoch)
			replies <- silenceReply{s, m.Node, err}
		})
	}
	var tie <-chan time.Time
	for range nodes {
		select {
		case r := <-replies:
			delete(awaited, r.node)
			t.add(r)
		case <-tie:
			return t.result(), nil
		case <-ctx.Done():
			e := failure.Waited("", rec.Name, ctx, "waiting for the nodes to report the writer's silence")
			e.Missing = t.missing
			return Silence{}, e
		}
		switch {
		case len(t.reports) < t.qr():
		case t.decides(need) || len(awaited) == 0:
			return t.result(), nil
		case tie == nil:
			tie = time.After(tieTimeout)
		}
	}
	return Silence{}, &failure.Error{
		Kind: failure.ErrUnavailable, Log: rec.Name, Retryable: true, Missing: t.missing,
		Err: fmt.Errorf("%d of %d nodes reported the writer's silence, %d are needed", len(t.reports), t.nodes, t.qr()),
	}
}

// silenceTally combines the replies to one query. Once all nodes have replied, the writer's silence
// is the qw-th shortest report, which is also the qr-th longest.
type silenceTally struct {
	Silence
	nodes, qw int
	reports   []time.Duration // ascending
	missing   []string
}

func (t *silenceTally) qr() int { return t.nodes - t.qw + 1 }

func (t *silenceTally) add(r silenceReply) {
	if r.err != nil {
		return
	}
	t.reports = append(t.reports, max(0, r.For)) // a negative report would overflow in agreed
	slices.Sort(t.reports)
	t.Promised, t.Deleted = max(t.Promised, r.Promised), t.Deleted || r.Deleted
	t.missing = slices.DeleteFunc(t.missing, func(n string) bool { return n == string(r.node) })
}

// atLeast returns a lower bound on the silence, by assuming that the nodes that have not replied
// still hear the writer. It needs qr reports.
func (t *silenceTally) atLeast() time.Duration { return t.reports[len(t.reports)-t.qr()] }

// agreed reports whether replies from the remaining nodes could change the result only slightly.
func (t *silenceTally) agreed() bool {
	return len(t.reports) >= t.qw && t.reports[t.qw-1]-t.atLeast() <= silenceSlack
}

// decides reports whether the remaining replies can be ignored by a caller that needs some silence.
// Reports that agree may still lie on both sides of it, for example after the nodes have restarted
// one by one. An open would then be refused although an earlier query has found enough silence.
func (t *silenceTally) decides(need time.Duration) bool {
	return t.agreed() && (t.atLeast() >= need || t.reports[t.qw-1] < need)
}

func (t *silenceTally) result() Silence {
	t.Duration = t.atLeast()
	if !t.agreed() {
		// A node that is down hears nothing.
		t.Duration = t.reports[min(t.qw, len(t.reports))-1]
	}
	return t.Silence
}

// homeOf returns the recorded nodes of a log, or those that its first open will choose.
func (c *Conn) homeOf(ctx context.Context, rec *meta.LogRecord) (protocol.Ensemble, error) {
	if rec.Ensemble != "" {
		return c.Catalog.LoadEnsemble(ctx, rec.Ensemble)
	}
	l, err := c.FirstLayout(ctx, rec)
	return l.Ensemble, err
}
