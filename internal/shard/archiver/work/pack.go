package work

import (
	"context"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard/archiver"
	"github.com/btrlog/btrlog/lst"
)

const (
	// maxLookups bounds how many of the other nodes' ranges are looked up individually.
	maxLookups = 16
	// packMemory is the maximum age of the packs that a node reads after startup.
	packMemory = time.Hour
)

// Shard is the packer's view of a shard. Both methods wait for the shard's thread. They return
// early only if ctx ends, which also ends the round.
type Shard interface {
	// Gather asks the planner for the ranges that may be packed; see archiver.Planner.Gather.
	Gather(ctx context.Context) Gathered
	// Report passes results to the planner.
	Report(ctx context.Context, results []Result)
}

// Gathered holds a shard's offers to the packer. More means that some offers did not fit in this
// round.
type Gathered struct {
	Parts []Part
	More  bool
}

// Part holds the offers that a planner made at one moment, and the matching view of the store (A3).
type Part struct {
	View   lst.View
	Offers []archiver.Offer
}

// Packer runs a node's packing rounds. It is not safe for concurrent use.
type Packer struct {
	*Worker
	Shards []Shard
	// Owner returns the index of the shard that owns a log.
	Owner func(protocol.LogID) int
	// Wall returns the wall-clock time, for comparison with the object store's timestamps.
	Wall func() time.Time
	// Wrote is called after each pack with the number of ranges in it.
	Wrote func(ranges int)
	// Nearby, if not nil, returns the latest packs of the nodes that share logs with this one, or
	// false if it cannot tell. The packer then reads only those, and not the packs of all nodes.
	Nearby func(context.Context) ([]archive.PackRef, bool)

	seen map[string]bool // packs whose content was passed to the shards
}

// Round packs the ranges that are due. The boolean result is true if there were too many for one
// round.
func (p *Packer) Round(ctx context.Context) (more bool, err error) {
	if err := p.learn(ctx); err != nil {
		// A shard whose ranges are all short has no job that would tell it.
		p.reportAll(ctx, slices.Repeat([][]Result{{{Report: archiver.Report{Outcome: archiver.NoRound}}}},
			len(p.Shards)))
		return false, err
	}
	var lists [3]list
	for i, s := range p.Shards {
		has := s.Gather(ctx)
		if ctx.Err() != nil { // the node stops
			return false, ctx.Err()
		}
		more = more || has.More
		for _, part := range has.Parts {
			for _, o := range part.Offers {
				l := &lists[o.Turn]
				l.plans = append(l.plans, archive.PackPlan{Plan: o.Segment, Source: p.records(part.View, o.Segment,
					yieldBytes)})
				l.of, l.keys = append(l.of, i), append(l.keys, o.Key)
			}
		}
	}
	others := &lists[archiver.CheckArchive]
	p.report(ctx, others, p.lookForFew(ctx, others.plans), true)
	due, along := &lists[archiver.PackIt], &lists[archiver.TakeAlong]
	if len(due.plans) == 0 {
		p.report(ctx, along, make([]archive.PackResult, len(along.plans)), true)
		return more, ctx.Err()
	}
	due.plans = append(due.plans, along.plans...)
	due.of, due.keys = append(due.of, along.of...), append(due.keys, along.keys...)
	p.report(ctx, due, p.packSynced(ctx, due.plans), false)
	return more, ctx.Err()
}

// list holds ranges and the shards that they belong to.
type list struct {
	plans []archive.PackPlan
	of    []int
	keys  []archiver.Key
}

// report passes the results to the shards. If the "back" flag is set, a result that does not cover
// its range is reported as Untried.
func (p *Packer) report(ctx context.Context, l *list, results []archive.PackResult, back bool) {
	each := make([][]Result, len(p.Shards))
	for i := range results {
		r := ResultOf(l.keys[i], results[i].Objects, results[i].Err)
		if back && r.Err == nil && !archive.Covers(r.Objects, l.plans[i].Plan) {
			r.Outcome = archiver.Untried
		}
		each[l.of[i]] = append(each[l.of[i]], r)
	}
	p.reportAll(ctx, each)
}

func (p *Packer) reportAll(ctx context.Context, each [][]Result) {
	for i, results := range each {
		if len(results) > 0 && ctx.Err() == nil {
			p.Shards[i].Report(ctx, results)
		}
	}
}

// lookForFew checks the archive for ranges that another node should have written. It does so only
// if there are just a few of them.
func (p *Packer) lookForFew(ctx context.Context, plans []archive.PackPlan) []archive.PackResult {
	ctx, cancel := p.Bound(ctx)
	defer cancel()
	results := make([]archive.PackResult, len(plans))
	for i := range plans {
		if len(plans) <= maxLookups {
			results[i].Objects, results[i].Err = p.Archive.ListOverlapping(ctx, plans[i].Plan)
		}
	}
	return results
}

// pack writes the ranges.
func (p *Packer) pack(ctx context.Context, plans []archive.PackPlan) []archive.PackResult {
	ctx, cancel := p.Bound(ctx)
	defer cancel()
	late := 0 // ranges that another node should have written
	for i := range plans {
		if plans[i].Plan.Rank > 0 {
			late++
		}
	}
	if late == len(plans) && late <= maxLookups || len(plans) == 1 {
		// A separate object costs as much as a pack and is easier to read. With so few ranges, it
		// is cheap to check first whether they are already archived.
		results := make([]archive.PackResult, len(plans))
		for i := range plans {
			results[i].Objects, results[i].Err = p.Archive.Flush(ctx, plans[i].Plan, plans[i].Source)
		}
		return results
	}
	results := p.Archive.FlushPack(ctx, plans)
	written := 0
	for i := range results {
		if results[i].Err == nil {
			written++
		}
	}
	p.Wrote(written)
	return results
}

// learn tells the shards what is in the packs that were written since the last round.
func (p *Packer) learn(ctx context.Context) error {
	each := make([][]Result, len(p.Shards))
	io, cancel := p.Bound(ctx)
	err := p.newPacks(io, func(n archive.Packed) {
		i := p.Owner(n.Log)
		r := archiver.Report{Key: archiver.Key{Log: n.Log}, Outcome: archiver.Learned, Objects: n.Objects}
		each[i] = append(each[i], Result{Report: r})
	})
	cancel()
	p.reportAll(ctx, each)
	return err
}

// newPacks visits the packs that are new to the packer. Its first round lists them, because those
// from before its start may have been merged.
func (p *Packer) newPacks(ctx context.Context, visit func(archive.Packed)) error {
	if p.seen == nil {
		p.seen = make(map[string]bool)
	} else if p.Nearby != nil {
		if packs, known := p.Nearby(ctx); known {
			return p.Archive.ReadPacks(ctx, packs, p.seen, visit)
		}
	}
	return p.Archive.NewPacks(ctx, p.seen, p.Wall().Add(-packMemory), visit)
}
