package archiver

import "github.com/btrlog/btrlog/internal/protocol"

// A shard that is short of disk space cannot wait for flush ages or for slow retries. Every
// committed range then becomes due. The ranks still hold, so that a slow store gets each range only
// once, but the other ranks keep looking for the object, because only knowing of it frees their
// disks.

// setShort notes whether the shard is short of space. When that begins, all logs are planned anew.
func (p *Planner) setShort(short bool) {
	if !short {
		p.shortSince = 0
		return
	}
	if p.shortSince != 0 {
		return
	}
	p.shortSince = max(p.now, 1)
	for _, l := range p.order {
		for _, e := range l.ranges {
			if len(e.objects) == 0 {
				e.next = min(e.next, p.now+p.cfg.FirstPause)
			}
		}
		p.scheduleVisit(l.log, p.now)
	}
}

// hurried returns when a range is due because the shard is short of space, or never. Even rank 0
// waits a little, so that a busy log does not get an object for each record.
func (p *Planner) hurried(e *rangeState, rank int) protocol.Time {
	if p.shortSince == 0 {
		return never
	}
	return max(e.seen, p.shortSince) + p.cfg.Grace/8 + protocol.Time(rank)*p.cfg.Grace/2
}

// lookEvery is how often a shard that is short of space looks for another node's object.
func (p *Planner) lookEvery() protocol.Time { return p.cfg.Grace / 2 }

// look plans a job that only looks for the objects of a range which is not due yet.
func (p *Planner) look(e *rangeState, due protocol.Time, j Job) {
	at := max(e.seen, e.lookedAt) + p.lookEvery()
	if p.shortSince != 0 && at < due && p.now < due {
		j.LookOnly = true
		p.plan(e, at, j)
	}
}

// health tells whether the object store carries out the planner's jobs.
type health struct {
	running  int           // jobs and offers that have not been reported
	since    protocol.Time // of the last report, or since when some have been running
	failedAt protocol.Time // of the last failure, unless a write has succeeded since
}

func (h *health) began(now protocol.Time) {
	h.running++
	if h.running == 1 {
		h.since = now
	}
}

func (h *health) ended(now protocol.Time, r *Report) {
	h.running = max(h.running-1, 0)
	h.since = now
	switch {
	case r.Outcome == Unreachable || r.Outcome == Failed:
		h.failedAt = now
	case r.Outcome == Done && !r.Key.IsListing(): // a store that refuses writes may still list
		h.failedAt = 0
	}
}

// Works reports whether the object store seems to work: no job has failed lately, and the running
// ones do not hang. A shard that is short of space retries often, which keeps this up to date.
func (p *Planner) Works(now protocol.Time) bool {
	h := &p.health
	lately := patience * p.cfg.Grace
	failing := h.failedAt != 0 && now-h.failedAt <= max(lately, 3*p.cfg.FirstPause) // until the next try has ended
	return !failing && (h.running == 0 || now-h.since < lately)
}
