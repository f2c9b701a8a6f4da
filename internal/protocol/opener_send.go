package protocol

import (
	"slices"
	"sort"
)

// Limits on the data that an open has in flight to one node. With several units in flight, a lost
// datagram costs a round trip instead of a timeout.
const (
	maxUnitsInFlight = 64
	minUnitsInFlight = 8 // after timeouts
	maxBytesInFlight = 1 << 20
)

// unresponsiveAfter is how long a node may fail to reply before the open continues without it.
const unresponsiveAfter = 250 * Millisecond

// unit is one Append of a repair or copy. It tracks the nodes that have stored its records durably.
type unit struct {
	kind     AppendKind
	label    Epoch
	first    LSN
	count    uint32
	segStart LSN
	segOff   uint64
	block    []byte
	closed   bool // already sent or skipped, so no record may be added
	holders  []Incarnation
}

func (u *unit) last() LSN { return u.first + LSN(u.count) - 1 }

func (u *unit) storedBy(c *contact) bool { return slices.Contains(u.holders, c.member.Incarnation) }

// pace decides when units are sent and resent to one node. It affects only timing. Repair units are
// numbered from 0, and copy units from Opener.copyNo.
type pace struct {
	next        uint64     // number of the first unit that was never sent to this node
	inFlight    []sentUnit // unacknowledged units, in the order sent
	bytes       int        // total size of the blocks in flight
	lost        []uint64   // units to be sent again
	throttle    int        // subtracted from maxUnitsInFlight after timeouts
	smoothedRTT Time
	rto         Time // 0: initialRTO
	replyDue    bool // the node has owed a reply from the time in the "since" field
	since       Time
	hold        hold // see waitsForPeer
}

func (p *pace) full() bool {
	return len(p.inFlight) >= maxUnitsInFlight-p.throttle || p.bytes >= maxBytesInFlight
}

type sentUnit struct {
	no    uint64
	bytes int
	at    Time
	again bool // a retransmission, so its ack is not a round-trip sample (Karn's rule)
}

// unitNo returns the unit with the given number, or nil if it is not in memory.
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

// sendUnits sends the missing units to each target that has promised, within the in-flight limits.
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
	if p.full() || o.router != nil && o.waitsForPeer(c) {
		return false
	}
	no, again := o.nextUnit(c)
	u := o.unitNo(no)
	if u == nil {
		return false
	}
	if !p.replyDue {
		p.replyDue, p.since = true, o.now
	}
	u.closed = true
	p.inFlight = append(p.inFlight, sentUnit{no, len(u.block), o.now, again})
	p.bytes += len(u.block)
	o.outbox = append(o.outbox, OpenSend{To: c.member.Node, Again: again, Msg: &Append{
		Log: o.cfg.Log, Epoch: o.cfg.Epoch, Label: u.label, Kind: u.kind, Incarnation: c.member.Incarnation,
		First: u.first, Count: u.count, SegStart: u.segStart, SegOff: u.segOff, Block: u.block,
	}})
	return true
}

// nextUnit returns the number of the unit to be sent to c next. Lost units come first. If there is
// nothing to send, the result is a number for which unitNo returns nil.
func (o *Opener) nextUnit(c *contact) (no uint64, again bool) {
	p := &c.pace
	for len(p.lost) > 0 {
		no, p.lost = p.lost[0], p.lost[1:]
		if u := o.unitNo(no); u != nil && !u.storedBy(c) {
			return no, true
		}
	}
	for ; o.unsent(c); p.next++ {
		u := o.unitNo(p.next)
		if !u.storedBy(c) {
			p.next++
			return p.next - 1, false
		}
		u.closed = true // c has skipped the unit and would miss any record added to it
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

// stored records that c has stored a unit durably. It also detects earlier units that were lost in
// transit.
func (o *Opener) stored(c *contact, no uint64, u *unit) {
	if !u.storedBy(c) {
		u.holders = append(u.holders, c.member.Incarnation)
		if no < uint64(len(o.repairs)) {
			c.repaired++
			o.delivered++
		} else {
			c.copied = withRange(c.copied, Range{u.first, u.last()})
			if u.last() > c.highestCopy { // a copy may be read and sent again
				c.highestCopy = u.last()
				o.delivered++
			}
		}
		o.noteProgress()
	}
	p := &c.pace
	i := slices.IndexFunc(p.inFlight, func(s sentUnit) bool { return s.no == no })
	if i < 0 {
		return
	}
	if s := p.inFlight[i]; !s.again {
		if p.rto == 0 {
			p.smoothedRTT = o.now - s.at
		}
		p.smoothedRTT += (o.now - s.at - p.smoothedRTT) / 8
		p.rto = max(minRTO, min(maxRTO, 4*p.smoothedRTT))
	}
	p.throttle = max(0, p.throttle-1)
	// An unacknowledged unit counts as lost if it was sent more than half a round trip before this
	// one.
	n, before := 0, p.inFlight[i].at-p.smoothedRTT/2
	for n < i && p.inFlight[n].at < before {
		n++
	}
	p.bytes -= p.inFlight[i].bytes
	p.inFlight = slices.Delete(p.inFlight, i, i+1)
	p.lose(n)
}

// lose declares the first n units in flight lost.
func (p *pace) lose(n int) {
	for i := range n {
		p.lost = append(p.lost, p.inFlight[i].no)
		p.bytes -= p.inFlight[i].bytes
	}
	p.inFlight = slices.Delete(p.inFlight, 0, n)
}

// forget stops tracking the units numbered [lo, hi), which have been freed.
func (p *pace) forget(lo, hi uint64) {
	p.inFlight = slices.DeleteFunc(p.inFlight, func(s sentUnit) bool {
		gone := s.no >= lo && s.no < hi
		if gone {
			p.bytes -= s.bytes
		}
		return gone
	})
}

// unresponsive reports whether c has owed a reply for at least unresponsiveAfter.
func (o *Opener) unresponsive(c *contact) bool {
	return c.pace.replyDue && o.now-c.pace.since >= unresponsiveAfter
}

func (p *pace) timeout() Time {
	if p.rto == 0 {
		return initialRTO
	}
	return p.rto
}

// retryUnits resends the units that have timed out. It lowers the node's in-flight limit until the
// node replies again.
func (o *Opener) retryUnits() {
	for i := range o.contacts {
		p, n := &o.contacts[i].pace, 0
		for n < len(p.inFlight) && o.now-p.inFlight[n].at >= p.timeout() {
			n++
		}
		if n == 0 {
			continue
		}
		p.lose(n)
		p.throttle = min(maxUnitsInFlight-minUnitsInFlight, (maxUnitsInFlight+p.throttle)/2)
		p.rto = min(maxRTO, p.timeout()*3/2)
	}
	o.sendUnits()
}

// unitsDue returns the time at which retryUnits must be called next.
func (o *Opener) unitsDue() Time {
	at := never
	for i := range o.contacts {
		if p := &o.contacts[i].pace; len(p.inFlight) > 0 {
			at = min(at, p.inFlight[0].at+p.timeout())
		}
		if until := o.contacts[i].pace.hold.until; until > o.now {
			at = min(at, until)
		}
	}
	return at
}
