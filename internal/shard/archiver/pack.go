package archiver

import (
	"github.com/btrlog/btrlog/internal/protocol"
)

// Packing. Archiving the short tails of many logs one by one would cost one PUT each. Instead, a
// node collects the tails that are due from all its shards and puts them into one object, at most
// once per Config.PackEvery. It also includes tails that are not due yet but have reached a quarter
// of their flush age. Logs that would become due one after another are then archived together.
//
// The node of rank 0 packs a range. The node of rank k takes over after k × (PackEvery + Grace).
// Before packing, a node reads the packs that other nodes have written since its last round. So
// checking ten thousand ranges costs one listing instead of ten thousand. If only a few overdue
// ranges remain, the node looks each of them up in the store. Reading packs would not find them
// all, because a lone range is written as its own object instead of a pack.

const (
	// packRanges and packBytes bound one shard's contribution to a round. If the shard has more,
	// the next round follows immediately.
	packRanges = 1 << 15
	packBytes  = 32 << 20
	// PackSlice limits the number of logs that a shard visits in one step. Callers should also pass
	// at most this many reports at once. Both limits keep steps short, because the shard does no
	// other work during a step.
	PackSlice = 256
	// packEarly lets a range join a pack once it has reached 1/packEarly of its flush age.
	packEarly = 4
)

// Turn says why a range is offered to the packer.
type Turn uint8

const (
	PackIt       Turn = iota // it is due
	TakeAlong                // it will be due later: include it if there is a pack anyway
	CheckArchive             // another node should have written it, and still has time to pack it
)

// Offer is a range for the packer. The planner schedules nothing else for the range until its
// outcome is reported.
type Offer struct {
	Key     Key
	Segment protocol.Segment
	Turn    Turn
}

// packing is the state of a Gather that is in progress.
type packing struct {
	logs  []protocol.LogID // still to be visited
	count int
	bytes uint64
}

// Gather starts a search for ranges to pack. GatherSome then returns the ranges.
func (p *Planner) Gather() {
	p.packing = &packing{logs: make([]protocol.LogID, len(p.order))}
	for i, l := range p.order {
		p.packing.logs[i] = l.log
	}
}

// Gathering reports whether GatherSome has more to return.
func (p *Planner) Gathering() bool { return p.packing != nil }

// GatherSome visits up to PackSlice logs and returns their ranges for the packer. As with a Job,
// the caller must take a view of the store at the same moment. The result "more" is true if the
// round reached its limits before it visited all logs. Another round should then follow.
func (p *Planner) GatherSome(now protocol.Time) (offers []Offer, more bool) {
	g := p.packing
	for range PackSlice {
		if len(g.logs) == 0 {
			break
		}
		if g.count >= packRanges || g.bytes >= packBytes {
			g.logs, more = nil, true
			break
		}
		log := g.logs[len(g.logs)-1]
		g.logs = g.logs[:len(g.logs)-1]
		if l := p.logs[log]; l != nil {
			offers = p.offer(now, l, offers)
		}
	}
	if len(g.logs) == 0 {
		p.packing = nil
	}
	return offers, more
}

// offer appends the ranges of one log that may be packed.
func (p *Planner) offer(now protocol.Time, l *logPlan, offers []Offer) []Offer {
	g := p.packing
	p.shard.FlushableOf(l.log, now, func(s protocol.Segment) {
		key := keyOf(&s)
		e := l.ranges[key]
		if e == nil || e.busy || now < e.next || len(e.objects) > 0 {
			return
		}
		due := func(wait protocol.Time) bool {
			return s.Complete && e.complete != 0 && now >= e.complete+wait ||
				s.FlushAge > 0 && s.Age >= s.FlushAge+p.cfg.Grace+wait
		}
		turn := PackIt
		switch {
		case due(protocol.Time(s.Rank) * (p.cfg.Grace + p.cfg.PackEvery)):
		case p.shortSince != 0 && (s.Rank == 0 || now >= p.hurried(e, 2*s.Rank)):
		case p.shortSince != 0:
			turn = CheckArchive
		case s.Rank == 0 && s.FlushAge > 0 && s.Age >= s.FlushAge/packEarly:
			turn = TakeAlong
		case due(protocol.Time(s.Rank) * p.cfg.Grace):
			turn = CheckArchive
		default:
			return
		}
		if short, err := p.short(&s); err != nil || !short || !packable(&s) {
			return
		}
		bytes, _, _ := p.shard.RangeBytes(s)
		g.bytes += bytes
		g.count++
		e.busy = true
		p.health.began(now)
		offers = append(offers, Offer{Key: key, Segment: s, Turn: turn})
	})
	return offers
}

// packable reports whether a range has no holes on this node and is fully committed.
func packable(s *protocol.Segment) bool { return !s.Holed && s.CLSN >= s.Last }

// short reports whether a range is short enough to pack. It measures from the start of the segment,
// not the start of the range. The reason is that other nodes may not know that this node has
// already packed the beginning. They see a long segment and write it one grace period after it
// ends. If this node also packed the short remainder, that remainder would be archived twice.
func (p *Planner) short(s *protocol.Segment) (bool, error) {
	bytes, end, err := p.shard.RangeBytes(*s)
	if p.shortSince != 0 && !s.Complete {
		end = bytes // one pack for all logs frees the disk soonest
	}
	return end <= min(s.Limit/p.cfg.PackShare, packLimit), err
}

// learned handles a report of a log's ranges in another node's pack.
func (p *Planner) learned(now protocol.Time, r *Report) {
	p.union = append(p.union[:0], r.Objects...)
	if l := p.logs[r.Key.Log]; l != nil {
		for k, e := range l.ranges {
			// The object is kept with the range that it belongs to, in case records below it are
			// not archived yet.
			for _, o := range r.Objects {
				if o.Label == k.Label && o.First <= k.First && k.First <= o.Last {
					e.objects, e.next = append(e.objects, o), now+p.cfg.Recheck
				}
			}
			p.union = append(p.union, e.objects...)
		}
		p.scheduleVisit(r.Key.Log, now)
	}
	p.archived(now, r.Key.Log)
}

// Rounds schedules the packer's rounds. A round runs only when there is something to pack. Normally
// the interval between two rounds is at least Rounds.Every. A round starts sooner if the previous
// one failed or left work unfinished, or if a shard is out of disk space.
type Rounds struct {
	Every   protocol.Time
	next    protocol.Time // not before
	wanted  bool
	hurried bool // at once
}

// Want requests a round at the next regular time.
func (r *Rounds) Want() { r.wanted = true }

// Hurry requests an immediate round, so that a full shard can drop the archived records.
func (r *Rounds) Hurry() { r.hurried = true }

// Next returns the time at which the next round begins.
func (r *Rounds) Next() protocol.Time {
	switch {
	case r.hurried:
		return 0
	case r.wanted:
		return r.next
	}
	return never
}

// Begin notes the start of a round. Ranges that become due later may need another round.
func (r *Rounds) Begin() { r.wanted, r.hurried = false, false }

// End notes that the round is over. Set "more" if the round left work unfinished. A non-zero pause
// means that the round failed and should be repeated after that time.
func (r *Rounds) End(now protocol.Time, more bool, pause protocol.Time) {
	r.next = now + r.Every
	switch {
	case pause > 0:
		r.wanted, r.next = true, now+min(r.Every, pause)
	case more:
		r.wanted, r.next = true, now
	}
}
