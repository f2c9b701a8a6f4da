package balance

import (
	"cmp"
	"slices"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard"
)

const (
	// patience is for how many periods in a row one shard must be overloaded.
	patience = 3
	// rest is for how many periods a log stays where it is after a handover, even a failed one.
	rest = 300
	// worthwhile keeps a log where it is if it causes less than this part of its shard's load.
	worthwhile = 100
)

// Choice is a handover that would even out the load.
type Choice struct {
	Log      protocol.LogID
	From, To int
}

// Policy chooses handovers. It has no clock: it counts the calls of Choose, one for each period.
//
// A shard is overloaded if its load reaches the floor, and another shard has at most two thirds of
// it. A log is handed over only if its load is at most three quarters of the difference. Both
// shards then have less than the source had, so the reverse handover never qualifies, and neither
// does a log that is alone in its shard.
type Policy struct {
	// Floor is the load of one period below which a shard is never overloaded.
	Floor uint64
	// Targets is the number of shards, from shard 0, that may receive logs.
	Targets int

	period  int
	recent  [][]shard.Load         // the last periods since the last choice, oldest first
	resting map[protocol.LogID]int // until which period
}

// Choose takes the loads of all shards in the period that has just ended.
func (p *Policy) Choose(loads []shard.Load) (Choice, bool) {
	p.period++
	for log, until := range p.resting {
		if until <= p.period {
			delete(p.resting, log)
		}
	}
	if p.recent = append(p.recent, loads); len(p.recent) < patience {
		return Choice{}, false
	}
	p.recent = p.recent[len(p.recent)-patience:]
	totals := make([]uint64, len(loads))
	order := make([]int, len(loads))
	for i := range loads {
		order[i] = i
		for _, period := range p.recent {
			totals[i] += period[i].Total
		}
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(totals[a], totals[b]) })
	for _, from := range slices.Backward(order) {
		for _, to := range order {
			if to >= p.Targets || !p.overloaded(from, to) {
				continue
			}
			if log, ok := p.best(from, totals[from], totals[from]-totals[to], loads[to].Room); ok {
				if p.resting == nil {
					p.resting = make(map[protocol.LogID]int)
				}
				p.resting[log] = p.period + rest
				p.recent = nil
				return Choice{log, from, to}, true
			}
		}
	}
	return Choice{}, false
}

// overloaded reports whether one shard had clearly more load than another in every recent period.
func (p *Policy) overloaded(from, to int) bool {
	return !slices.ContainsFunc(p.recent, func(l []shard.Load) bool {
		return l[from].Total < max(p.Floor, 1) || 3*l[to].Total > 2*l[from].Total
	})
}

// best returns the log of a shard that comes closest to halving the gap. It must have been busy in
// every recent period, and fit into the room twice, because it grows while it is copied.
func (p *Policy) best(from int, total, gap uint64, room int64) (best protocol.LogID, ok bool) {
	sums := map[protocol.LogID]uint64{}
	periods := map[protocol.LogID]int{}
	for _, period := range p.recent {
		for _, w := range period[from].Logs {
			sums[w.Log] += w.Load
			periods[w.Log]++
		}
	}
	left := gap
	for _, w := range p.recent[patience-1][from].Logs {
		load := sums[w.Log]
		if _, rests := p.resting[w.Log]; rests || periods[w.Log] < patience || 2*w.Bytes >= room ||
			load < total/worthwhile || 4*load > 3*gap {
			continue
		}
		if after := max(gap, 2*load) - min(gap, 2*load); after < left {
			best = w.Log
			left = after
			ok = true
		}
	}
	return best, ok
}
