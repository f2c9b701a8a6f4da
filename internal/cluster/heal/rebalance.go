package heal

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// maxPlannedFailures is the number of failed attempts after which a planned move is dropped.
	maxPlannedFailures = 5
	// maxReplans is the number of later leaders that continue one rebalance.
	maxReplans = 3
)

// Balance is the plan of a rebalance.
type Balance struct {
	Nodes []NodeLoad `json:"nodes"`
	// Before and After are the highest load of a node over the mean, per shard.
	Before float64 `json:"max_over_mean_before"`
	After  float64 `json:"max_over_mean_after"`
	Moves  []Move  `json:"moves"`
}

// NodeLoad is a node's load before and after a rebalance, in bytes. The load of a log is its
// unarchived records, plus one minute of appends at the current rate, plus 64 KiB for existing.
type NodeLoad struct {
	Node   protocol.NodeID `json:"node"`
	Before uint64          `json:"load_before"`
	After  uint64          `json:"load_after"`
}

// Move is one step of a rebalance.
type Move struct {
	Log   string   `json:"log"`
	Bytes uint64   `json:"bytes"`
	From  []string `json:"from"`
	To    []string `json:"to"`
}

// loadOf returns the load of a log from two samples that are the given time apart.
func loadOf(before, after Usage, apart time.Duration) float64 {
	load := float64(after.Bytes + 64<<10)
	if records := before.Records + after.Records; records > 0 && before.Highest > 0 && after.Highest > before.Highest {
		size := float64(before.Bytes+after.Bytes) / float64(records)
		load += size * float64(after.Highest-before.Highest) * float64(time.Minute) / float64(apart)
	}
	return load
}

// rebalance plans moves that even out the load, and starts them if the flag "start" is set.
func (l *leader) rebalance(ctx context.Context, start bool) (*Balance, error) {
	began, first := time.Now(), l.usage(ctx, nil)
	states, err := l.currentLogs(ctx)
	if err != nil {
		return nil, err
	}
	_ = retry.Sleep(ctx, time.Second-time.Since(began))
	apart, second := time.Since(began), l.usage(ctx, nil)
	if ctx.Err() != nil {
		return nil, ctx.Err() // the samples are incomplete
	}
	logs := make([]placement.Log, len(states))
	for i, s := range states {
		logs[i] = placement.Log{Goal: s.goal, Layout: s.Layout, Load: loadOf(first[s.id], second[s.id], apart)}
	}
	l.mu.Lock()
	nodes, waiting := l.balanceable(), l.waiting
	l.mu.Unlock()
	if start && waiting != "" {
		return nil, refuse("the healer moves no logs now: %s", waiting)
	}
	balanced := placement.Balance(logs, nodes)
	b := summarize(logs, balanced, nodes)
	l.mu.Lock()
	defer l.mu.Unlock()
	if start {
		l.dropped, l.cutShort = 0, ""
		if !l.replanning {
			l.replans = 0
		} else if slices.ContainsFunc(l.peers, func(p Peer) bool { return !p.Answers && p.State == meta.Active }) {
			l.cutShort = "its leader changed, and the new plan leaves out silent nodes and their logs"
		}
	}
	for i, s := range states {
		if balanced[i].Equal(s.Layout) {
			continue
		}
		b.Moves = append(b.Moves, Move{s.name, second[s.id].Bytes, s.Ensemble.Names(), balanced[i].Ensemble.Names()})
		if start {
			t := cmp.Or(l.tasks[s.name], &task{logState: s, epochAt: time.Now()})
			l.tasks[s.name], t.planned, t.bytes = t, &plannedMove{s.Layout, balanced[i].Layout}, second[s.id].Bytes
			l.reconsider(t)
		}
	}
	l.replanning = l.replanning && !start
	l.summaryUntil = time.Time{} // the lease must note the new plan
	l.nudge()
	return b, nil
}

func summarize(before, after []placement.Log, nodes []placement.Node) *Balance {
	b := &Balance{Moves: []Move{}}
	var was, is map[protocol.NodeID]float64
	was, b.Before = placement.Loads(before, nodes)
	is, b.After = placement.Loads(after, nodes)
	for _, n := range nodes {
		if n.Condition == placement.Up {
			b.Nodes = append(b.Nodes, NodeLoad{n.Node, uint64(was[n.Node]), uint64(max(is[n.Node], 0))})
		}
	}
	return b
}

// balanceable returns the nodes as a rebalance sees them. A node that is away only because it is
// full takes part, so that it can give logs away. Callers hold mu.
func (l *leader) balanceable() []placement.Node {
	nodes := slices.Clone(l.nodes)
	for i, p := range l.peers {
		if p.Full && p.Answers && nodes[i].Condition == placement.Away {
			nodes[i].Condition, nodes[i].Full = placement.Up, true
		}
		nodes[i].Full = nodes[i].Full || p.Stalled != nil // a log might land on the disk that hangs
	}
	return nodes
}

// possible reports whether all nodes of a move's target are still in service, and its new nodes
// have space. Callers hold mu.
func (l *leader) possible(p *plannedMove) bool {
	nodes := l.balanceable()
	return !slices.ContainsFunc(p.to.Ensemble, func(m protocol.Member) bool {
		stays := p.from.Ensemble.Index(m.Incarnation) >= 0
		return !slices.ContainsFunc(nodes, func(n placement.Node) bool {
			return n.Member == m && n.Condition == placement.Up && (stays || !n.Full)
		})
	})
}

// rebalancing reports whether a rebalance is unfinished.
func (l *leader) rebalancing() bool {
	s := l.status()
	return s.Replanning || s.Rebalancing.Logs > 0
}

// drop gives up a task's planned move. Callers hold mu.
func (l *leader) drop(t *task, why string) { t.planned, l.dropped, l.cutShort = nil, l.dropped+1, why }

// cancelRebalance drops all planned moves. A move that has been ordered may still finish.
func (l *leader) cancelRebalance() {
	const why = "it was cancelled"
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.replanning {
		l.replanning, l.cutShort = false, why
	}
	for _, t := range l.tasks {
		if t.planned != nil {
			l.drop(t, why)
			l.reconsider(t)
		}
	}
	l.summaryUntil = time.Time{} // the lease must note the end
}

// inherit takes over the rebalance that a lease notes. It must be called before run.
func (l *leader) inherit(r *meta.LeaseRecord) {
	if l.replanning, l.replans = r.Rebalancing, r.Replans; l.replanning && l.replans > maxReplans {
		l.replanning, l.cutShort = false, "its leader changed too often"
	}
}

func (l *leader) replanCount() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.replans
}

// noteEnd renews the lease when a rebalance has ended, or the next leader would start it again.
func (l *leader) noteEnd() {
	for retry.Sleep(l.ctx, idleTick) == nil {
		// Run holds leasing while it waits for this function, so elect runs apart from it.
		if lease, _ := l.current(); lease.Record.Rebalancing && !l.rebalancing() {
			done := make(chan error, 1)
			go func() { done <- l.elect(l.Healer.ctx) }()
			select {
			case <-done: // after a failure, the next tick tries again
			case <-l.ctx.Done():
			}
		}
	}
}

// replanned reports whether an earlier leader's rebalance needs no plan any more.
func (l *leader) replanned() bool { return !l.status().Replanning }

// resumeRebalance continues an earlier leader's rebalance, if there is one, with a new plan.
func (l *leader) resumeRebalance() {
	// A plan leaves out the logs of silent nodes, and the earlier leader may only be restarting.
	patience := time.Now().Add(l.cfg.term())
	for pause := busyTick; retry.Sleep(l.ctx, pause) == nil; {
		l.mu.Lock()
		replanning, waiting := l.replanning, l.waiting
		silent := len(l.peers) == 0 || slices.ContainsFunc(l.peers, func(p Peer) bool {
			return !p.Answers && p.State == meta.Active && !p.Failed
		})
		l.mu.Unlock()
		if !replanning {
			return
		}
		if pause = idleTick; waiting != "" || silent && time.Now().Before(patience) {
			continue
		}
		if _, err := l.do(l.ctx, &Request{Verb: Rebalance, resumes: true}); err != nil && l.ctx.Err() == nil {
			l.log.Repeat(slog.LevelWarn, "", "the healer cannot continue the rebalance", "error", err)
			pause = storeTimeout
		}
	}
}
