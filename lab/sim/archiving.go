package sim

import (
	"context"
	"errors"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard"
	"github.com/btrlog/btrlog/internal/shard/archiver"
	"github.com/btrlog/btrlog/internal/shard/archiver/work"
	"github.com/btrlog/btrlog/lst"
)

// A simulated node archives with the real planner, workers and packer, on the simulated clock.

const (
	// flushEvery is the interval between the ticks of a node's planner in a healthy cluster.
	flushEvery = 40 * millisecond
	// flushGrace is the planner's grace period. The planner's other durations are scaled to match.
	flushGrace = 150 * millisecond
	nodeGrace  = 2 * second
	// workers is how many jobs a node carries out at the same time, and maxJobs how many may wait.
	workers = 2
	maxJobs = 16
	// silent is how long a node may be silent before it counts as down.
	silent  = 700 * millisecond
	forever = 3600 * second
)

// archiving is the part of a simulated process that archives its shard.
type archiving struct {
	plan     *archiver.Planner
	jobs     []job // waiting for a worker
	workers  []*proc
	packer   *proc // nil: nothing is packed
	rounds   archiver.Rounds
	inRound  bool
	answered uint64 // jobs that the object store has carried out
	detector *protocol.Detector
	turn     int            // number of the planner's next turn
	early    map[early]bool // segments that the mutant FlushEarly has archived
	snaps    uint64         // failure snapshots that were counted
	accept   func(archiver.Job) bool
}

type job struct {
	archiver.Job
	view lst.View
}

// early identifies a segment for the mutant FlushEarly.
type early struct {
	log   protocol.LogID
	label protocol.Epoch
	start protocol.LSN
}

// scaled converts a duration of a real node's planner to the simulator's shorter time scale.
func scaled(d protocol.Time) protocol.Time { return d * flushGrace / nodeGrace }

// startArchiving starts the planner, the workers and the packer of a node.
func (n *node) startArchiving() {
	w := n.world
	c := archiver.Config{Grace: flushGrace, WatchEvery: scaled(second / 4), Retry: scaled(second / 20),
		FirstPause: scaled(second), LastPause: scaled(30 * second), Recheck: scaled(60 * second),
		Rules: w.mutant.Archiver}
	if w.params.packs > 0 {
		c.PackEvery = w.params.packEvery
		c.PackShare = 1 // pack segments of any size
		if w.params.packs < 1 {
			c.PackShare = 16
		}
	}
	a := archiving{plan: archiver.New(c, countedShard{n.core, n}), rounds: archiver.Rounds{Every: c.PackEvery},
		detector: protocol.NewDetector(silent), early: map[early]bool{}}
	a.accept = func(j archiver.Job) bool {
		if len(n.jobs) == maxJobs {
			return false
		}
		n.jobs = append(n.jobs, job{j, n.core.View()})
		wakeAll(n.workers)
		return true
	}
	n.archiving = a
	arch := w.newArchive(false, n.rng)
	for range workers {
		n.workers = append(n.workers, w.spawn(string(n.id)+" worker",
			func(p *proc) { n.work(p, n.newWorker(p, arch)) }))
	}
	if c.PackEvery > 0 {
		n.packer = w.spawn(string(n.id)+" packer", func(p *proc) { n.pack(p, n.newWorker(p, arch)) })
	}
	n.planLater()
}

func wakeAll(ps []*proc) {
	for _, p := range ps {
		p.wake()
	}
}

func (n *node) stopArchiving() {
	for _, p := range n.workers {
		p.kill()
	}
	if n.packer != nil {
		n.packer.kill()
	}
	n.archiving = archiving{}
}

// planLater schedules the planner's next tick.
func (n *node) planLater() {
	every := n.world.params.flushEvery
	if n.world.healed {
		every = flushEvery
	}
	n.turn++
	life, turn := n.life, n.turn
	n.world.after(every+protocol.Time(n.rng.Int64N(int64(every))), func() {
		if n.life == life && n.turn == turn {
			n.enqueue(n.tick)
			n.planLater()
		}
	})
}

// tick does the periodic work of the shard's thread, as in a real node.
func (n *node) tick() {
	w := n.world
	short := n.core.Relieve(w.now, n.plan.Works(w.now) && !w.mutant.NoRations)
	world := archiver.World{Answered: n.answered, Living: n.listen(), Short: short && !w.mutant.NoHurry,
		Lacks: n.askForTail}
	world.Monitor = func(inc protocol.Incarnation, now protocol.Time) { n.detector.Monitor(inc, now) }
	if n.plan.Tick(w.now, world, n.accept) && n.packer != nil {
		n.rounds.Want()
		n.packer.wake()
	}
	if wants := n.core.Wants(w.now, maxJobs-len(n.wants)); len(wants) > 0 {
		n.wants = append(n.wants, wants...)
		n.repairer.wake()
	}
	w.counters.Snapshots += int(n.plan.Snapshots() - n.snaps)
	n.snaps = n.plan.Snapshots()
	if short && n.packer != nil && !n.plan.Idle() {
		n.rounds.Hurry()
		n.packer.wake()
	}
	n.core.Release(w.now, w.params.releaseIdle)
	n.reclaimDue = true // reclaim space after this batch commits
}

// listen updates the failure detector from the state of the world. A node is silent if it is down,
// hangs, or its link is blocked in either direction.
func (n *node) listen() *protocol.Living {
	w := n.world
	for _, o := range w.nodes {
		replies, stalled := o.heartbeat()
		if o != n && o.state == nodeUp && replies && !w.net.isBlocked(n.endpoint, o.endpoint) &&
			!w.net.isBlocked(o.endpoint, n.endpoint) {
			n.detector.Heard(o.inc, w.now)
			n.detector.HeardOfStalls(o.inc, stalled)
		}
	}
	return n.detector.Living(w.now)
}

func (n *node) newWorker(p *proc, arch *archive.Archive) *work.Worker {
	w := n.world
	return &work.Worker{Archive: arch, Catalog: w.newCatalog(), Now: func() protocol.Time { return w.now },
		Sleep: sleepSeam,
		Bound: func(context.Context) (context.Context, context.CancelFunc) {
			return p.context(w.now + 20*second), func() {}
		},
		Spread: time.Duration(flushGrace / work.PaceShare), Waiting: func() int { return len(n.jobs) }}
}

// work carries out the planner's jobs until the process ends.
func (n *node) work(p *proc, wk *work.Worker) {
	for {
		if len(n.jobs) == 0 {
			p.wait(n.world.now + forever)
			continue
		}
		j := n.jobs[0]
		n.jobs = n.jobs[1:]
		r := n.carryOut(p, wk, &j)
		n.note(&r)
		n.enqueue(func() { n.plan.Reported(n.world.now, r.Report) })
	}
}

func (n *node) carryOut(p *proc, wk *work.Worker, j *job) work.Result {
	w, s := n.world, &j.Segment
	switch {
	case j.Key.IsListing(), j.LookOnly:
		w.counters.add(&w.counters.Looks)
	default:
		w.counters.add(&w.counters.Flushes)
		if s.Holed {
			w.counters.add(&w.counters.HoledSegments)
		}
		if s.First > s.CLSN {
			w.counters.add(&w.counters.UnprovenObjects)
		}
	}
	if w.mutant.FlushEarly && !j.Key.IsListing() {
		// Give the object a watermark as if the last window of records were unacknowledged, and
		// never write the segment again.
		k := early{s.Log, s.Label, s.SegStart}
		if n.early[k] {
			return work.Result{Report: archiver.Report{Key: j.Key}}
		}
		n.early[k] = true
		s.CLSN = max(s.First, s.Last-min(s.Last, protocol.LSN(w.params.window)))
	}
	if w.mutant.StampLate && !j.Key.IsListing() {
		p.sleep(between(n.rng, 0, 2*flushGrace))
		if st, ok := n.core.Log(s.Log); ok {
			s.CLSN = max(s.CLSN, st.CLSN)
		}
	}
	objects, err := wk.Do(p.context(w.now+forever), j.Job, j.view)
	w.tracef("%s: job %+v: %v, %v", n.id, j.Job, objects, err)
	return work.ResultOfJob(&j.Job, objects, err)
}

// note counts the outcome of a job.
func (n *node) note(r *work.Result) {
	if r.Outcome == archiver.Done {
		n.answered++
	} else if r.Err != nil {
		n.world.counters.add(&n.world.counters.FlushErrors)
	}
}

// pack runs the packer's rounds until the process ends.
func (n *node) pack(p *proc, wk *work.Worker) {
	w := n.world
	packer := work.Packer{Worker: wk, Shards: []work.Shard{packedShard{n, p}}, Wall: w.wall,
		Owner: func(protocol.LogID) int { return 0 },
		Wrote: func(int) { w.counters.add(&w.counters.Packs) }}
	for {
		next := min(n.rounds.Next(), w.now+forever)
		if next > w.now {
			p.wait(next)
			continue
		}
		n.rounds.Begin()
		n.inRound = true
		n.killInRound()
		more, err := packer.Round(p.context(w.now + forever))
		n.inRound = false
		pause := protocol.Time(0)
		if err != nil {
			w.tracef("%s: round of packing: %v", n.id, err)
			pause = scaled(30 * second)
		}
		n.rounds.End(w.now, more, pause)
	}
}

// killInRound kills the node during some rounds of its packer, in worlds in which nodes may die
// with a request in flight.
func (n *node) killInRound() {
	w, life := n.world, n.life
	if w.healed || w.params.storeKill == 0 || w.store.kills.IntN(2) > 0 {
		return
	}
	// Most rounds make only a few requests, so early moments are more likely than late ones.
	latest := between(w.store.kills, 0, 12*w.params.storeDelay)
	w.after(between(w.store.kills, 0, latest), func() {
		if n.life == life && n.inRound {
			w.counters.add(&w.counters.KillsInPacking)
			n.kill()
			n.restartIn(between(w.store.kills, millisecond, 2*second))
		}
	})
}

// packedShard is the packer's view of the node's shard.
type packedShard struct {
	node *node
	proc *proc
}

// on runs f in the shard's next batch, and waits for it.
func (s packedShard) on(f func()) {
	done := false
	s.node.enqueue(func() {
		f()
		done = true
		s.proc.wake()
	})
	for !done {
		s.proc.wait(s.node.world.now + forever)
	}
}

func (s packedShard) Gather(context.Context) (g work.Gathered) {
	s.on(func() {
		plan := s.node.plan
		plan.Gather()
		for plan.Gathering() {
			offers, more := plan.GatherSome(s.node.world.now)
			g.More = g.More || more
			g.Parts = append(g.Parts, work.Part{View: s.node.core.View(), Offers: offers})
		}
	})
	return g
}

func (s packedShard) Report(_ context.Context, results []work.Result) {
	s.on(func() {
		for i := range results {
			if r := &results[i]; r.Outcome != archiver.Learned && r.Outcome != archiver.Untried {
				s.node.note(r)
			}
			s.node.plan.Reported(s.node.world.now, results[i].Report)
		}
	})
}

// countedShard is a shard that counts how often archived-through advances.
type countedShard struct {
	*shard.Core
	node *node
}

func (s countedShard) Archived(now protocol.Time, log protocol.LogID, objects []protocol.ArchivedObject) {
	before, _ := s.Core.Log(log)
	s.Core.Archived(now, log, objects)
	if after, _ := s.Core.Log(log); after.ArchivedThrough > before.ArchivedThrough {
		s.node.world.counters.add(&s.node.world.counters.ArchivedRaised)
		s.node.world.tracef("%s: log %s archived through %d, was %d, by %v",
			s.node.id, log, after.ArchivedThrough, before.ArchivedThrough, objects)
	}
}

func (n *node) reclaim() {
	n.reclaimDue = false
	dropped, err := n.core.Store().Reclaim()
	n.world.counters.Reclaimed += dropped
	if dropped > 0 {
		n.world.reach(afterUnlink)
	}
	if err != nil && !errors.Is(err, lst.ErrNoSpace) {
		n.died(err)
	}
}

// merged counts the results of merging packs.
func (n *node) merged(r archive.MergeResult, err error) {
	w := n.world
	w.counters.PacksMerged += r.Merged
	w.counters.PacksDeleted += r.Deleted
	if err != nil || r != (archive.MergeResult{}) {
		w.tracef("%s: packs %+v, %v", n.id, r, err)
	}
}
