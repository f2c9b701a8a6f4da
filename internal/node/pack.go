package node

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard/archiver"
	"github.com/btrlog/btrlog/internal/shard/archiver/work"
)

// packer counts the work of all crews' packers. Package archiver decides what to pack, and when.
type packer struct {
	packs, packed, merged, deleted atomic.Uint64
}

func (p *packer) status() report.PackStatus {
	return report.PackStatus{Packs: p.packs.Load(), Packed: p.packed.Load(), Merged: p.merged.Load(),
		Deleted: p.deleted.Load()}
}

func (n *Node) packing() bool { return n.cfg.PackEvery > 0 }

// packLoop packs for one crew until ctx ends.
func (n *Node) packLoop(ctx context.Context, c *crew, w *work.Worker) {
	p := work.Packer{Worker: w, Owner: n.owner, Wall: time.Now, Nearby: n.packs.nearby, Wrote: func(ranges int) {
		n.packer.packs.Add(1)
		n.packer.packed.Add(uint64(ranges))
	}}
	for _, t := range n.threads {
		p.Shards = append(p.Shards, packedShard{thread: t, crew: c})
	}
	rounds := archiver.Rounds{Every: protocol.Time(n.cfg.PackEvery)}
	pause := time.NewTimer(0)
	defer pause.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.hurry:
			rounds.Hurry()
		case <-c.wake:
			rounds.Want()
		case <-pause.C:
		}
		if next := rounds.Next(); next <= n.now() {
			rounds.Begin()
			rounds.End(n.packRound(ctx, &p))
		}
		pause.Reset(time.Duration(rounds.Next() - n.now()))
	}
}

// packRound makes one round, and returns the arguments for archiver.Rounds.End.
func (n *Node) packRound(ctx context.Context, p *work.Packer) (now protocol.Time, more bool, pause protocol.Time) {
	n.flusher.running.Add(1)
	defer n.flusher.running.Add(-1)
	more, err := p.Round(ctx)
	if err != nil && ctx.Err() == nil {
		n.log.Repeat(slog.LevelWarn, "", "short ranges of records not archived, will be tried again", "error", err)
		pause = protocol.Time(packRetry)
	}
	return n.now(), more, pause
}

// packedShard is a packer's view of a shard. A shard on another disk looks empty, because the
// packer must not wait for it.
type packedShard struct {
	thread *thread
	crew   *crew
}

// Report sends results to the shard in portions, and waits until each is processed. A large portion
// would delay the appends of the same batch.
func (s packedShard) Report(ctx context.Context, results []work.Result) {
	if s.thread.crew() != s.crew {
		return
	}
	for portion := range slices.Chunk(results, archiver.PackSlice) {
		ended := packEnded{reports: make([]archiver.Report, len(portion)), taken: make(chan struct{})}
		for i := range portion {
			r := &portion[i]
			if r.Outcome != archiver.Learned && r.Outcome != archiver.Untried && r.Outcome != archiver.NoRound {
				s.thread.node.flusher.note(s.thread.node.log, r)
			}
			ended.reports[i] = r.Report
		}
		s.thread.notify(ended)
		select {
		case <-ended.taken:
		case <-ctx.Done(): // the node stops
			return
		}
	}
}

// Gather asks the shard for the ranges that may be packed.
func (s packedShard) Gather(ctx context.Context) work.Gathered {
	if s.thread.crew() != s.crew {
		return work.Gathered{}
	}
	answer := make(gathering, 1)
	s.thread.notify(answer)
	select {
	case has := <-answer:
		return has
	case <-ctx.Done(): // the node stops
		return work.Gathered{}
	}
}

// gathering receives the ranges that a shard offers to the packer. It is buffered, so the shard
// never waits.
type gathering chan work.Gathered

// apply begins to gather.
func (answer gathering) apply(t *thread, _ protocol.Time) {
	if t.plan.gather != nil { // the shard has just changed disks, and both packers ask
		answer <- work.Gathered{More: true}
		return
	}
	t.plan.gather, t.plan.gathered = answer, work.Gathered{}
	t.plan.Gather()
	t.nextTick = 0
}

// gatherSome visits some more logs for the packer, if the packer is waiting.
func (t *thread) gatherSome(now protocol.Time) {
	if !t.plan.Gathering() {
		return
	}
	offers, more := t.plan.GatherSome(now)
	g := &t.plan.gathered
	g.More = g.More || more
	if len(offers) > 0 {
		g.Parts = append(g.Parts, work.Part{View: t.core.View(), Offers: offers})
	}
	if !t.plan.Gathering() {
		t.plan.gather <- *g
		t.plan.gather, t.plan.gathered = nil, work.Gathered{}
	}
}

// mergePacks merges packs and deletes those that are no longer wanted. It is part of a round of
// collection.
func (n *Node) mergePacks(ctx context.Context) error {
	r, err := n.collector.MergePacks(ctx)
	n.packer.merged.Add(uint64(r.Merged))
	n.packer.deleted.Add(uint64(r.Deleted))
	return err
}
