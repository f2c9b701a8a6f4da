package archiver

import (
	"cmp"
	"container/heap"
	"slices"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Planner plans the archiving of one shard. Only the shard's thread may use it.
type Planner struct {
	cfg   Config
	shard Shard

	logs       map[protocol.LogID]*logPlan
	order      []*logPlan // the values of logs, in an order that depends only on the inputs
	queue      dueQueue
	outages    map[protocol.LogID]bool // logs with a range that waits for the store to reply
	pending    int                     // ranges of all logs
	visits     uint64                  // visits to logs so far
	answered   uint64                  // World.Answered of the last tick
	others     backoff
	union      []protocol.ArchivedObject // buffer for archived
	health     health
	cache      cachePlan
	shortSince protocol.Time // 0 unless the shard is short of space

	// State of the call in progress.
	now      protocol.Time
	world    World
	dispatch func(Job) bool
	wantPack bool
	visit    logVisit
	// Callbacks for the shard. They are created once, so that a tick in which nothing is due
	// allocates nothing.
	onTouched    func(protocol.LogID)
	onSegment    func(protocol.Segment)
	onBehind     func(protocol.LogID, protocol.LSN, bool)
	onUnknown    func(protocol.Incarnation)
	onEndangered func(protocol.LogID, int, protocol.LSN, uint64)

	packing *packing // nil unless the packer waits for ranges

	snaps     map[protocol.LogID]*snapshot
	watch     protocol.Time // when failure snapshots are planned next
	danger    []protocol.LogID
	tails     map[protocol.LogID]protocol.LSN // requested snapshots, with their limits; see ArchiveTail
	snapshots uint64                          // that were completed
}

// rangeState is the planner's state of a range of records that is not archived yet.
type rangeState struct {
	round    uint64        // the last visit that saw it
	seen     protocol.Time // when it was first seen
	complete protocol.Time // when it was first seen complete; 0: not yet
	next     protocol.Time // not before
	lookedAt protocol.Time // when a job last ended with Untried
	written  uint64        // World.Written of the tick before it was first seen
	rank     int           // of this node among those that may archive it
	packed   bool          // it is left to the packer
	hashed   bool          // a job with HashOnly has ended
	failures int
	asked    int  // of a listing: World.Lacks is called again after this many failures
	outage   bool // the last job failed because the store did not reply
	busy     bool // a job is in progress
	// objects lists the archive objects that hold records of this range. The list is kept until all
	// lower ranges are archived, perhaps by other nodes, because archived-through must not rise
	// past a hole.
	objects []protocol.ArchivedObject
}

// logPlan is a log that was touched or has something to archive.
type logPlan struct {
	log    protocol.LogID
	ranges map[Key]*rangeState
	due    protocol.Time // when to visit it
	place  int           // index in Planner.queue, or -1
	index  int           // index in Planner.order
}

// New returns the planner of a shard.
func New(cfg Config, shard Shard) *Planner {
	p := &Planner{cfg: cfg.filled(), shard: shard}
	p.logs, p.outages = make(map[protocol.LogID]*logPlan), make(map[protocol.LogID]bool)
	p.onTouched = func(log protocol.LogID) { p.scheduleVisit(log, p.now) }
	p.onSegment, p.onBehind, p.onEndangered = p.segment, p.behind, p.endangered
	p.onUnknown = func(inc protocol.Incarnation) { p.world.Monitor(inc, p.now) }
	return p
}

// Pending returns how many ranges are to be archived, now or later.
func (p *Planner) Pending() int { return p.pending }

// Snapshots returns how many failure snapshots were completed.
func (p *Planner) Snapshots() uint64 { return p.snapshots }

// Idle reports whether the shard has nothing to archive.
func (p *Planner) Idle() bool { return len(p.logs) == 0 }

// dueQueue is a heap of logs, ordered by the time of the next visit and then by id, so that the
// order does not depend on how logs were added.
type dueQueue []*logPlan

func (q dueQueue) Len() int { return len(q) }
func (q dueQueue) Less(i, j int) bool {
	return q[i].due < q[j].due || q[i].due == q[j].due && q[i].log < q[j].log
}
func (q dueQueue) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].place, q[j].place = i, j
}

func (q *dueQueue) Push(x any) {
	l := x.(*logPlan)
	l.place = len(*q)
	*q = append(*q, l)
}

func (q *dueQueue) Pop() any {
	n := len(*q) - 1
	l := (*q)[n]
	(*q)[n], *q = nil, (*q)[:n]
	l.place = -1
	return l
}

// scheduleVisit schedules a visit to a log no later than due.
func (p *Planner) scheduleVisit(log protocol.LogID, due protocol.Time) {
	l := p.logs[log]
	switch {
	case l == nil:
		l = &logPlan{log: log, due: due, place: -1, index: len(p.order)}
		p.logs[log], p.order = l, append(p.order, l)
		heap.Push(&p.queue, l)
	case l.place < 0:
		l.due = due
		heap.Push(&p.queue, l)
	case due < l.due:
		l.due = due
		heap.Fix(&p.queue, l.place)
	}
}

// forget removes a log, which must not be in the queue.
func (p *Planner) forget(l *logPlan) {
	last := p.order[len(p.order)-1]
	p.order[l.index], last.index = last, l.index
	p.order[len(p.order)-1] = nil
	p.order = p.order[:len(p.order)-1]
	delete(p.logs, l.log)
}

// Tick passes each due job to dispatch, which returns false if the workers are busy. If dispatch
// refuses a job, the next tick offers that job again. wantPack means that the packer should run a
// round soon.
func (p *Planner) Tick(now protocol.Time, w World, dispatch func(Job) bool) (wantPack bool) {
	p.now, p.world, p.dispatch, p.wantPack = now, w, dispatch, false
	if w.Answered != p.answered {
		p.answered = w.Answered
		p.endOutages()
	}
	p.setShort(w.Short)
	p.cache.longest = 0
	p.shard.Touched(p.onTouched)
	for len(p.queue) > 0 && p.queue[0].due <= now {
		l := heap.Pop(&p.queue).(*logPlan)
		due := l.due
		if !p.visitLog(l) {
			// The workers are busy. The logs that have waited longest come first in the
			// next tick.
			p.scheduleVisit(l.log, due)
			break
		}
	}
	p.planSnapshots()
	p.planCache()
	return p.wantPack
}

// endOutages reschedules the ranges that were waiting for the store to come back.
func (p *Planner) endOutages() {
	for log := range p.outages {
		l := p.logs[log]
		if l == nil {
			continue
		}
		for _, e := range l.ranges {
			if e.outage {
				e.outage, e.next = false, min(e.next, p.now)
			}
		}
		p.scheduleVisit(log, p.now)
	}
	clear(p.outages)
}

// logVisit holds the state of a visit to one log.
type logVisit struct {
	log     *logPlan
	next    protocol.Time // the next visit
	perRank protocol.Time // how long each rank leaves a segment to the one before
	refused bool          // a job was refused
}

// visitLog visits one log, which must not be in the queue. It dispatches the due jobs and schedules
// the next visit. If a job is refused, it returns false and does not queue the log.
func (p *Planner) visitLog(l *logPlan) (taken bool) {
	p.visits++
	p.pending -= len(l.ranges)
	pending := protocol.Time(0)
	for _, e := range l.ranges {
		if e.complete != 0 && e.rank == 0 && len(e.objects) == 0 && !e.packed {
			pending = max(pending, p.now-e.complete)
		}
	}
	p.visit = logVisit{log: l, next: never, perRank: p.others.wait(p.cfg.Grace, pending)}
	p.shard.FlushableOf(l.log, p.now, p.onSegment)
	p.shard.BehindOf(l.log, p.onBehind)
	for k, e := range l.ranges {
		if e.round != p.visits && !e.busy {
			delete(l.ranges, k) // it is archived, or void
		}
	}
	p.pending += len(l.ranges)
	switch {
	case p.visit.refused:
	case p.visit.next < never:
		p.scheduleVisit(l.log, p.visit.next)
	case len(l.ranges) == 0:
		p.forget(l)
	}
	return !p.visit.refused
}

// segment plans one range of the log being visited. The range becomes due when its segment is
// complete or reaches the flush age, plus a delay for this node's rank. A short range then goes to
// the packer. A range with holes waits longer, because another node may have all of it. Any other
// range becomes a job, which checks the store first if another node may have written the range.
func (p *Planner) segment(s protocol.Segment) {
	now, grace := p.now, p.cfg.Grace
	if protocol.Mutated(p.cfg.Rules.NoRanks) {
		s.Rank = 0
	}
	key := keyOf(&s)
	e := p.seen(key)
	if s.Complete && e.complete == 0 {
		e.complete = now
	}
	e.rank = s.Rank
	wait := p.visit.perRank * protocol.Time(s.Rank)
	due := never
	switch {
	case s.Complete:
		due = e.complete + wait
	case s.FlushAge > 0:
		// A live writer completes an old segment itself, and the code above then makes the segment
		// due. The extra grace period gives the writer time to do so. The log's oldest record may
		// be older than this range, because that record may be in another node's pack that this
		// node has not read yet.
		due = max(now-s.Age, e.seen) + s.FlushAge + grace + wait
	}
	if !s.Complete || s.Holed { // short nodes refuse appends, so often all copies have holes
		due = min(due, p.hurried(e, min(s.Rank, 2)))
	}
	short := false
	if p.cfg.PackEvery > 0 && due <= now && e.next <= now && !e.busy && len(e.objects) == 0 {
		var err error
		if short, err = p.short(&s); err != nil && now < due+grace {
			// Most likely the range includes a record of the current batch, which the store will
			// have at the next visit. If the error persists, a worker will report it.
			p.visit.next = min(p.visit.next, now+p.cfg.Retry)
			return
		}
	}
	if short && packable(&s) {
		e.packed = true
		p.leaveToPacker()
		return
	}
	if s.Holed && due <= now && p.shortSince == 0 {
		// Another node may have the whole segment and will write it, even if slowly. If this node
		// wrote the pieces between its holes, those objects would be redundant. The other node may
		// also have left the segment to its packer, whose rounds are far apart. This node learns
		// what the others have packed during its own packing rounds.
		due = max(due, e.complete+maxBackoff*grace)
		if short {
			due = max(due, e.complete+protocol.Time(s.Rank)*(grace+p.cfg.PackEvery))
			p.leaveToPacker()
		}
	}
	// If the rest of a segment is already complete when first seen, this node has only just learned
	// that the beginning is archived. Other nodes may have written the rest long ago.
	learned := s.First > s.SegStart && e.complete == e.seen
	if !s.Complete || learned || len(e.objects) > 0 {
		s.Rank = max(s.Rank, 1) // the store may have the segment already, so check before writing
	}
	// Give the job a Late time. The next node takes over a complete segment after a grace period,
	// and a worker may need a while to start the job and read the records.
	j := Job{Key: key, Segment: s, Late: due + grace/2}
	p.readFromCache(e, &j, due, wait)
	if p.shortSince != 0 {
		j.Within = 1 // do not pace the reading
	}
	p.look(e, due, j)
	p.plan(e, due, j)
}

// leaveToPacker requests a round of the packer. The shard then learns what other nodes have packed,
// and offers its own ranges (Gather).
func (p *Planner) leaveToPacker() {
	p.wantPack = true
	p.visit.next = min(p.visit.next, p.now+p.cfg.PackEvery)
}

// behind plans a listing for a log whose next unarchived record is missing on this node. Another
// node's object may close the gap. A node with no records of the log lists the archive immediately,
// because until it learns archived-through, an open would wait for records that are already
// archived (P6).
func (p *Planner) behind(log protocol.LogID, archived protocol.LSN, blank bool) {
	key := Key{Log: log, First: archived}
	e := p.seen(key)
	due := e.seen + patience*p.cfg.Grace
	if p.shortSince != 0 {
		due = e.seen + p.lookEvery()
		if e.failures > max(1, e.asked) && !e.outage && !e.busy {
			e.asked = 2 * e.failures // ever less often
			p.world.Lacks(log)
		}
	}
	if blank {
		due = p.now
	}
	p.plan(e, due, Job{Key: key})
}

// seen returns the state of a range of the log that is being visited.
func (p *Planner) seen(k Key) *rangeState {
	l := p.visit.log
	e := l.ranges[k]
	if e == nil {
		e = &rangeState{seen: p.now, written: p.cache.written}
		if l.ranges == nil {
			l.ranges = make(map[Key]*rangeState)
		}
		l.ranges[k] = e
	}
	e.round = p.visits
	return e
}

// plan dispatches a job if it is due, and otherwise notes the time.
func (p *Planner) plan(e *rangeState, due protocol.Time, j Job) {
	if e.busy { // the log is visited again when the job is reported
		return
	}
	switch due = max(due, e.next); {
	case due > p.now:
		p.visit.next = min(p.visit.next, due)
	case p.dispatch(j):
		e.busy = true
		p.health.began(p.now)
	default:
		p.visit.refused = true
	}
}

// Reported adds a job's outcome, or the contents of another node's pack, to the shard's batch.
func (p *Planner) Reported(now protocol.Time, r Report) {
	switch {
	case r.Outcome == Learned:
		p.learned(now, &r)
		return
	case r.Outcome == NoRound:
		p.health.failedAt = now
		return
	case r.Key.Snapshot:
		p.snapshotReported(now, &r)
		return
	}
	l, e := p.logs[r.Key.Log], (*rangeState)(nil)
	if l != nil {
		e = l.ranges[r.Key]
	}
	if e == nil {
		e = &rangeState{}
	}
	if r.Outcome == Hashed {
		e.busy, e.hashed = false, true
	} else {
		p.ended(now, e, &r)
	}
	p.scheduleVisit(r.Key.Log, now)
	if len(r.Objects) == 0 {
		return
	}
	p.union = append(p.union[:0], r.Objects...)
	if l != nil {
		for k, e := range l.ranges {
			if k != r.Key {
				p.union = append(p.union, e.objects...)
			}
		}
	}
	p.archived(now, r.Key.Log)
}

// ended notes the outcome of a range's job, and when the next job may start.
func (p *Planner) ended(now protocol.Time, e *rangeState, r *Report) {
	e.busy = false
	p.health.ended(now, r)
	first := len(e.objects) == 0
	if len(r.Objects) > 0 {
		e.objects = r.Objects
	}
	switch {
	case r.Outcome == Untried: // the packer asks again
		e.lookedAt = now
	case r.Outcome == Done && r.Key.IsListing():
		// If a gap remains, another node may be about to close it: look again, at growing
		// intervals.
		e.next = now + min(p.cfg.Recheck, patience*p.cfg.Grace<<min(e.failures, 16))
		if p.shortSince != 0 {
			e.next = now + min(patience*p.cfg.Grace, p.lookEvery()<<min(e.failures, 16))
		}
		e.failures++
	case r.Outcome == Done:
		// A packed range has waited for the packer's round, so it says nothing about the store's
		// speed.
		if first && e.complete != 0 && e.rank == 0 && len(r.Objects) > 0 && !e.packed {
			p.others.observe(p.cfg.Grace, now-e.complete)
		}
		e.failures, e.next = 0, now+p.cfg.Recheck
	case r.Outcome == Stale:
		e.next = now // replan immediately
	default:
		e.next = now + p.cfg.pause(e.failures)
		if p.shortSince != 0 {
			e.next = now + p.cfg.FirstPause
		}
		e.failures++
	}
	if e.outage = r.Outcome == Unreachable; e.outage {
		p.outages[r.Key.Log] = true
	}
}

// archived sorts p.union and passes it to the shard. Sorting hides the random order of map
// iteration.
func (p *Planner) archived(now protocol.Time, log protocol.LogID) {
	slices.SortFunc(p.union, func(a, b protocol.ArchivedObject) int {
		return cmp.Or(cmp.Compare(a.First, b.First), cmp.Compare(a.Label, b.Label),
			cmp.Compare(a.Last, b.Last), cmp.Compare(a.CLSN, b.CLSN))
	})
	p.shard.Archived(now, log, p.union)
}
