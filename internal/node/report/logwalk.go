package report

import (
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/cluster/survey"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// WalkSlice is how many logs a shard visits without a break. The shard's appends have to wait
	// while it visits them.
	WalkSlice = 256
	// walkAge is how long a result is cached if the shard has more than WalkSlice logs.
	walkAge = protocol.Time(1000 * protocol.Millisecond)
)

// logWalk computes a result over all logs of a shard, visiting a few logs between batches. Requests
// that arrive during or shortly after a walk share its result. With a hundred thousand logs, one
// walk per request would stall the appends. Only the shard's thread uses a logWalk.
type logWalk[A any] struct {
	begin func()
	visit func(protocol.LogID, protocol.Time)
	end   func(protocol.Time) A
	fail  func(chan<- A) // tells a reader that the shard has stopped

	waiting []chan<- A
	next    func() (protocol.LogID, bool) // a cursor, because even copying all IDs takes too long
	stop    func()                        // releases the cursor
	last    A                             // while kept
	kept    bool
	ended   protocol.Time
}

// inProgress reports whether a walk is in progress.
func (w *logWalk[A]) inProgress() bool { return len(w.waiting) > 0 }

// ask sends the result on c, either now or at the end of a walk. c must be buffered.
func (w *logWalk[A]) ask(now protocol.Time, t *Shard, c chan<- A) {
	if !w.inProgress() {
		if w.kept && now-w.ended < walkAge {
			c <- w.last
			return
		}
		w.next, w.stop = iter.Pull(t.core.Machine().LogIDs())
		w.kept = t.core.Count() > WalkSlice
		w.begin()
	}
	w.waiting = append(w.waiting, c)
	w.Advance(now)
}

// Advance visits the next few logs, and sends the result after the last one. It reports whether
// logs remain.
func (w *logWalk[A]) Advance(now protocol.Time) bool {
	if !w.inProgress() {
		return false
	}
	for range WalkSlice {
		id, ok := w.next()
		if !ok {
			w.complete(now)
			return false
		}
		w.visit(id, now)
	}
	return true
}

// complete sends the result of a walk that has visited all logs.
func (w *logWalk[A]) complete(now protocol.Time) {
	a := w.end(now)
	for _, c := range w.waiting {
		c <- a
	}
	w.waiting, w.next, w.stop, w.ended = nil, nil, nil, now
	if w.kept {
		w.last = a
	}
}

// Abandon ends any walk in progress for good, and fails those who wait for its result.
func (w *logWalk[A]) Abandon() {
	if w.inProgress() {
		w.stop()
	}
	for _, c := range w.waiting {
		w.fail(c)
	}
	w.waiting = nil
}

// chunks is a list in pieces of WalkSlice elements. Unlike a slice, it never copies all its
// elements to grow.
type chunks[E any] [][]E

func (c *chunks[E]) add(e E) {
	if len(*c) == 0 || len((*c)[len(*c)-1]) == WalkSlice {
		*c = append(*c, nil)
	}
	last := &(*c)[len(*c)-1]
	*last = append(*last, e)
}

// Forget drops an expired result.
func (w *logWalk[A]) Forget(now protocol.Time) {
	if !w.inProgress() && w.kept && now-w.ended > walkAge {
		*w = logWalk[A]{begin: w.begin, visit: w.visit, end: w.end, fail: w.fail}
	}
}

// makeWalks makes the thread's walks.
func (t *Shard) makeWalks() {
	var logs, left chunks[LogStatus]
	t.statuses = logWalk[ShardStatus]{
		begin: func() { logs, left = nil, nil },
		fail:  t.failStatus,
		visit: func(id protocol.LogID, now protocol.Time) {
			if l, ok := t.core.Log(id); l.Left {
				left.add(t.describeLog(&l, now))
			} else if ok { // else it was forgotten meanwhile
				logs.add(t.describeLog(&l, now))
			}
		},
		end: func(now protocol.Time) ShardStatus {
			s := t.status(now)
			s.logs, s.left, logs, left = logs, left, nil, nil
			return s
		},
	}
	t.briefs = t.briefWalk()
	var ids chunks[protocol.LogID]
	t.ids = logWalk[ShardStatus]{
		begin: func() { ids = nil },
		fail:  t.failStatus,
		visit: func(id protocol.LogID, _ protocol.Time) {
			if !t.core.Machine().HasLeft(id) {
				ids.add(id)
			}
		},
		end: func(now protocol.Time) ShardStatus {
			s := t.status(now)
			s.ids, ids = ids, nil
			return s
		},
	}
	var totals protocol.Totals
	var byTenant map[string]uint64
	var exposed exposures
	var stuck int
	t.samples = logWalk[*shardSample]{
		begin: func() {
			exposed, stuck = exposures{}, 0
			t.forgetFences()
			if totals, byTenant = (protocol.Totals{}), nil; t.rep.host.CapsTenants() {
				byTenant = map[string]uint64{}
			}
		},
		visit: func(id protocol.LogID, now protocol.Time) {
			exposed.add(t.core.Machine(), id, t.metrics.Full.Load())
			if t.fencedFor(id, now) >= survey.OpenGrace {
				stuck++
			}
			before := totals.UnarchivedBytes
			if t.core.AddTotals(&totals, id, now); byTenant != nil && totals.UnarchivedBytes > before {
				name, _ := t.core.Machine().Name(id)
				byTenant[auth.TenantOf(name)] += totals.UnarchivedBytes - before
			}
		},
		end:  func(protocol.Time) *shardSample { return t.sample(totals, byTenant, exposed, stuck) },
		fail: func(c chan<- *shardSample) { close(c) },
	}
}

func (t *Shard) describeLog(l *protocol.LogStatus, now protocol.Time) LogStatus {
	durability := "disk"
	if l.Settings.Memory {
		durability = "memory: acknowledged before it is on disk"
	}
	var below int64
	if since := t.rep.below.get()[keyOf(&l.Settings)]; since != 0 {
		below = max(1, int64((now-since)/protocol.Millisecond))
	}
	held, more := t.core.Machine().Held(l.Log)
	return LogStatus{
		Log: l.Log.String(), Name: l.Settings.Name, Durability: durability,
		Promised: l.Promised, Activated: l.Activated, Start: l.Start, Committed: l.CLSN,
		ArchivedThrough: l.ArchivedThrough, DroppedThrough: l.DroppedThrough, Highest: l.Highest, Deleted: l.Deleted,
		Damaged: slices.Clone(l.Damaged), DoubtFrom: l.Doubt, Unsure: l.Unsure,
		IdleMS:     int64(now-l.LastAppend) / int64(protocol.Millisecond),
		Unarchived: l.Unarchived, Missing: l.Missing, id: l.Log, peers: slices.Clone(l.Settings.Peers),
		flushAge: l.Settings.FlushAgeMS, Held: held, MoreHeld: more, BelowForMS: below,
		FencedForMS: t.fencedFor(l.Log, now).Milliseconds(), Peers: joinPeers(l.Settings.Peers),
		Qw: int(l.Settings.Qw), Profile: l.Settings.Survive,
	}
}

// fence says since when a log has been waiting for an open to finish.
type fence struct {
	activated protocol.Epoch // the epoch that can no longer commit
	since     protocol.Time
}

// fencedFor returns how long the shard has seen the log with a promise that no activation has
// followed. Further promises do not restart the time.
func (t *Shard) fencedFor(log protocol.LogID, now protocol.Time) time.Duration {
	activated, fenced := t.core.Machine().Fenced(log)
	if !fenced {
		return 0
	}
	f, ok := t.fences[log]
	if !ok || f.activated != activated {
		if f = (fence{activated, now}); t.fences == nil {
			t.fences = map[protocol.LogID]fence{}
		}
		t.fences[log] = f
	}
	return time.Duration(now - f.since)
}

// forgetFences drops the entries of the logs whose open has finished.
func (t *Shard) forgetFences() {
	maps.DeleteFunc(t.fences, func(log protocol.LogID, _ fence) bool {
		_, fenced := t.core.Machine().Fenced(log)
		return !fenced
	})
}
