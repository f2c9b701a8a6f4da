package archiver

import (
	"github.com/btrlog/btrlog/internal/protocol"
)

// Packing. Archiving the short tails of many logs one by one would cost one PUT each. Instead, a
// node puts all tails of its shards that are due into one object, at most once per
// Config.PackEvery. It also includes tails that have reached a quarter of their flush age, so that
// logs that would become due one after another are archived together.
//
// A stretch is packed by the node that would otherwise write it: that of rank 0, or that of rank k
// once k × (PackEvery + Grace) have passed. Before a node packs anything, it reads the packs that
// other nodes have made since its last round, for all logs at once. So ten thousand stretches cost
// one listing instead of ten thousand. If only a few stretches remain that another node should have
// written by then, the node looks for them one by one: a stretch that was alone is an object of its
// own.

const (
	// packStretches and packBytes bound what one round takes from one shard. If there is more, the
	// next round follows at once.
	packStretches = 1 << 15
	packBytes     = 32 << 20
	// PackSlice is how many logs a shard visits without a break, and how many reports it should be
	// given at once. The shard's other work waits that long.
	PackSlice = 256
	// packEarly: a stretch may be included once it has reached 1/packEarly of its flush age.
	packEarly = 4
)

// Turn says why a stretch is offered to the packer.
type Turn uint8

const (
	PackIt    Turn = iota // it is due
	TakeAlong             // it will be due later: include it if there is a pack anyway
	LookForIt             // another node should have written it, and still has time to pack it
)

// Offer is a stretch for the packer. The planner leaves it alone until its outcome is reported.
type Offer struct {
	Key     Key
	Segment protocol.Segment
	Turn    Turn
}

// packing is the state of a Gather that is under way.
type packing struct {
	logs  []protocol.LogID // still to be visited
	count int
	bytes uint64
	full  bool // the shard has no room: also offer stretches that are not due
}

// Gather starts to collect the stretches that may be packed; GatherSome returns them. full means
// that the shard has no room.
func (p *Planner) Gather(full bool) {
	p.packing = &packing{full: full, logs: make([]protocol.LogID, len(p.order))}
	for i, l := range p.order {
		p.packing.logs[i] = l.log
	}
}

// Gathering reports whether GatherSome has more to return.
func (p *Planner) Gathering() bool { return p.packing != nil }

// GatherSome visits up to PackSlice logs and returns their stretches for the packer. As with a Job,
// the caller must take a view of the store at the same moment. more means that the round's limits
// were reached before all logs were visited, so another round should follow.
func (p *Planner) GatherSome(now protocol.Time) (offers []Offer, more bool) {
	g := p.packing
	for range PackSlice {
		if len(g.logs) == 0 {
			break
		}
		if g.count >= packStretches || g.bytes >= packBytes {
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

// offer appends the stretches of one log that may be packed.
func (p *Planner) offer(now protocol.Time, l *logPlan, offers []Offer) []Offer {
	g := p.packing
	p.shard.FlushableOf(l.log, now, func(s protocol.Segment) {
		key := keyOf(&s)
		e := l.stretches[key]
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
		case g.full && (s.Rank == 0 || due(protocol.Time(s.Rank)*p.cfg.Grace)):
		case s.Rank == 0 && s.FlushAge > 0 && s.Age >= s.FlushAge/packEarly:
			turn = TakeAlong
		case due(protocol.Time(s.Rank) * p.cfg.Grace):
			turn = LookForIt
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
		offers = append(offers, Offer{Key: key, Segment: s, Turn: turn})
	})
	return offers
}

// packable reports whether a stretch may be packed if it is short: this node has all of it, and all
// of it is committed.
func packable(s *protocol.Segment) bool { return !s.Holed && s.CLSN >= s.Last }

// short reports whether a stretch is short enough to be packed. What counts is the segment up to the
// stretch's end, and not the stretch alone. This node may have packed the beginning of the segment
// earlier, and others may not know that yet. To them the segment is long, and they write it a grace
// after its end. If this node left a short rest to its packer, the store would get the rest twice.
func (p *Planner) short(s *protocol.Segment) (bool, error) {
	_, end, err := p.shard.RangeBytes(*s)
	return end <= min(s.Limit/p.cfg.PackShare, packLimit), err
}

// learned handles a report of what another node's pack holds of a log.
func (p *Planner) learned(now protocol.Time, r *Report) {
	p.union = append(p.union[:0], r.Objects...)
	if l := p.logs[r.Key.Log]; l != nil {
		for k, e := range l.stretches {
			// The object is kept with the stretch that it belongs to, in case records below it are
			// not archived yet.
			for _, o := range r.Objects {
				if o.Label == k.Label && o.First <= k.First && k.First <= o.Last {
					e.objects, e.next = append(e.objects, o), now+p.cfg.Recheck
				}
			}
			p.union = append(p.union, e.objects...)
		}
		p.lookAt(r.Key.Log, now)
	}
	p.archived(now, r.Key.Log)
}

// Rounds schedules the packer's rounds. A round begins when there is something to pack, and at
// least Every after the last one. It begins earlier if the last round was too small for everything
// or failed, or if a shard has no room.
type Rounds struct {
	Every   protocol.Time
	next    protocol.Time // not before
	wanted  bool
	hurried bool // at once
}

// Want requests a round at the next regular time.
func (r *Rounds) Want() { r.wanted = true }

// Hurry requests a round at once, because a shard has no room: what is archived can be dropped.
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

// Begin notes that a round begins. What becomes due from now on may need another round.
func (r *Rounds) Begin() { r.wanted, r.hurried = false, false }

// End notes that the round is over. more means that there was too much for one round. A pause that
// is not zero means that the round failed and should be repeated after that time.
func (r *Rounds) End(now protocol.Time, more bool, pause protocol.Time) {
	r.next = now + r.Every
	switch {
	case pause > 0:
		r.wanted, r.next = true, now+min(r.Every, pause)
	case more:
		r.wanted, r.next = true, now
	}
}
