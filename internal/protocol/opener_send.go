package protocol

import (
	"slices"
	"sort"
)

// Bounds of what an open has in flight to one node. A lost datagram costs a round trip instead of a
// timeout as long as others follow it.
const (
	maxUnitsInFlight = 64
	minUnitsInFlight = 8 // after timeouts
	maxBytesInFlight = 1 << 20
)

// quiet is how long a node may leave an open without an answer before the open continues without
// it.
const quiet = 250 * Millisecond

// unit is one message that rewrites records, and the nodes that hold them durably.
type unit struct {
	kind     AppendKind
	label    Epoch
	first    LSN
	count    uint32
	segStart LSN
	segOff   uint64
	block    []byte
	closed   bool // it has been sent, or passed over, so no record may be added
	holders  []Incarnation
}

func (u *unit) last() LSN { return u.first + LSN(u.count) - 1 }

func (u *unit) heldBy(c *contact) bool { return slices.Contains(u.holders, c.member.Incarnation) }

// pace decides when an open sends a unit to a node for the first time, and when it sends it again.
// Nothing else depends on it. Units are numbered: repairs from 0, copies from Opener.copyNo.
type pace struct {
	next   uint64     // number of the first unit that was never sent to this node
	flight []sentUnit // unanswered, in the order in which they were sent
	bytes  int        // total size of the blocks in flight
	lost   []uint64   // units to be sent again
	fewer  int        // reduces the limit maxUnitsInFlight
	srtt   Time
	rto    Time // 0: initialRTO
	owes   bool // it has not answered since something was sent to it at since
	since  Time
}

type sentUnit struct {
	no    uint64
	bytes int
	at    Time
	again bool // sent before: the answer does not say which attempt it belongs to (Karn's rule)
}

// unitNo returns the unit with a number, or nil if its bytes are freed.
func (o *Opener) unitNo(no uint64) *unit {
	if no < uint64(len(o.repairs)) {
		return &o.repairs[no]
	}
	if no >= o.copyNo && no-o.copyNo < uint64(len(o.copies)) {
		return &o.copies[no-o.copyNo]
	}
	return nil
}

// unitOf returns the unit that an acknowledgement refers to.
func (o *Opener) unitOf(a *Ack) (no uint64, u *unit) {
	units, from := o.copies, o.copyNo
	if a.First >= o.r {
		units, from = o.repairs, 0
	}
	i := sort.Search(len(units), func(i int) bool { return units[i].first >= a.First })
	if i == len(units) {
		return 0, nil
	}
	if u = &units[i]; u.first != a.First || u.last() != a.Last || u.kind != a.Append || u.label != a.Label {
		return 0, nil
	}
	return from + uint64(i), u
}

// sendUnits sends every target that has promised the units that it lacks, within the limits on what
// may be in flight.
func (o *Opener) sendUnits() {
	for sent := true; sent; {
		sent = false
		for i := range o.contacts {
			if c := &o.contacts[i]; c.target && c.reply != nil && o.sendNext(c) {
				sent = true
			}
		}
	}
}

func (o *Opener) sendNext(c *contact) bool {
	p := &c.pace
	if len(p.flight) >= maxUnitsInFlight-p.fewer || p.bytes >= maxBytesInFlight {
		return false
	}
	no, again := o.nextUnit(c)
	u := o.unitNo(no)
	if u == nil {
		return false
	}
	if !p.owes {
		p.owes, p.since = true, o.now
	}
	u.closed = true
	p.flight = append(p.flight, sentUnit{no, len(u.block), o.now, again})
	p.bytes += len(u.block)
	o.out = append(o.out, OpenSend{To: c.member.Node, Again: again, Msg: &Append{
		Log: o.cfg.Log, Epoch: o.cfg.Epoch, Label: u.label, Kind: u.kind, Incarnation: c.member.Incarnation,
		First: u.first, Count: u.count, SegStart: u.segStart, SegOff: u.segOff, Block: u.block,
	}})
	return true
}

// nextUnit returns the number of the unit to be sent to c next. Lost units come first. If there is
// none, unitNo returns nil for the number.
func (o *Opener) nextUnit(c *contact) (no uint64, again bool) {
	p := &c.pace
	for len(p.lost) > 0 {
		no, p.lost = p.lost[0], p.lost[1:]
		if u := o.unitNo(no); u != nil && !u.heldBy(c) {
			return no, true
		}
	}
	for ; o.unsent(c); p.next++ {
		u := o.unitNo(p.next)
		if !u.heldBy(c) {
			p.next++
			return p.next - 1, false
		}
		u.closed = true // c is not asked again whether it lacks a record of it
	}
	return ^uint64(0), false
}

// unsent reports whether there are units that have not been considered for c yet.
func (o *Opener) unsent(c *contact) bool {
	if c.pace.next >= uint64(len(o.repairs)) {
		c.pace.next = max(c.pace.next, o.copyNo)
	}
	return o.unitNo(c.pace.next) != nil
}

// stored notes that c holds a unit durably, and finds out which earlier units were lost on the way
// to it.
func (o *Opener) stored(c *contact, no uint64, u *unit) {
	if !u.heldBy(c) {
		u.holders = append(u.holders, c.member.Incarnation)
		if no < uint64(len(o.repairs)) {
			c.repaired++
		} else {
			c.copied = withRange(c.copied, Range{u.first, u.last()})
		}
		o.noteProgress()
	}
	p := &c.pace
	i := slices.IndexFunc(p.flight, func(s sentUnit) bool { return s.no == no })
	if i < 0 {
		return
	}
	if s := p.flight[i]; !s.again {
		if p.rto == 0 {
			p.srtt = o.now - s.at
		}
		p.srtt += (o.now - s.at - p.srtt) / 8
		p.rto = max(minRTO, min(maxRTO, 4*p.srtt))
	}
	p.fewer = max(0, p.fewer-1)
	// Units that were sent at least half a round trip before this one and are not answered are
	// lost.
	n, before := 0, p.flight[i].at-p.srtt/2
	for n < i && p.flight[n].at < before {
		n++
	}
	p.bytes -= p.flight[i].bytes
	p.flight = slices.Delete(p.flight, i, i+1)
	p.lose(n)
}

// lose declares the first n units in flight lost.
func (p *pace) lose(n int) {
	for i := range n {
		p.lost = append(p.lost, p.flight[i].no)
		p.bytes -= p.flight[i].bytes
	}
	p.flight = slices.Delete(p.flight, 0, n)
}

// forget removes the units numbered [lo, hi) from those in flight: their bytes are freed.
func (p *pace) forget(lo, hi uint64) {
	p.flight = slices.DeleteFunc(p.flight, func(s sentUnit) bool {
		gone := s.no >= lo && s.no < hi
		if gone {
			p.bytes -= s.bytes
		}
		return gone
	})
}

// hangs reports whether c has left the open without an answer for at least quiet.
func (o *Opener) hangs(c *contact) bool {
	return c.pace.owes && o.now-c.pace.since >= quiet
}

func (p *pace) timeout() Time {
	if p.rto == 0 {
		return initialRTO
	}
	return p.rto
}

// dueUnits declares the units lost that were not answered in time. It reduces the number in flight
// to that node until it answers again.
func (o *Opener) dueUnits() {
	for i := range o.contacts {
		p, n := &o.contacts[i].pace, 0
		for n < len(p.flight) && o.now-p.flight[n].at >= p.timeout() {
			n++
		}
		if n == 0 {
			continue
		}
		p.lose(n)
		p.fewer = min(maxUnitsInFlight-minUnitsInFlight, (maxUnitsInFlight+p.fewer)/2)
		p.rto = min(maxRTO, p.timeout()*3/2)
	}
	o.sendUnits()
}

// unitsDue returns the time at which dueUnits must be called next.
func (o *Opener) unitsDue() Time {
	at := never
	for i := range o.contacts {
		if p := &o.contacts[i].pace; len(p.flight) > 0 {
			at = min(at, p.flight[0].at+p.timeout())
		}
	}
	return at
}
