package explore

import (
	"encoding/binary"
	"slices"

	"github.com/btrlog/btrlog/internal/protocol"
)

// fingerprint returns the smallest fingerprint of s over all renamings of the nodes.
func (x *explorer) fingerprint(s *state, classes bool) fingerprint {
	var least fingerprint
	for i := range x.renamings {
		if i > 0 && x.options.NoSymmetry && !classes {
			break
		}
		var f fingerprint
		for _, n := range s.nodes {
			f = f.plus(x.parts[n].prints[i])
		}
		for _, c := range s.clients {
			f = f.plus(x.parts[c].prints[i])
		}
		f = f.plus(x.records[s.record].prints[i])
		for _, l := range s.inFlight {
			f = f.plus(x.messages[l].prints[i])
		}
		if i == 0 || f.less(least) {
			least = f
		}
	}
	b := append(x.buf[:0], s.opens, s.appends, s.crashes, s.wipes, s.reopens, s.damages)
	b = append(b, s.observed[:]...)
	b = append(b, s.appendedIn[:]...)
	b = append(b, s.tails[:]...)
	x.buf = b
	return least.plus(fingerprintOf(b))
}

func (s *state) clone() *state {
	t := *s
	t.nodes, t.clients, t.inFlight = slices.Clone(s.nodes), slices.Clone(s.clients), slices.Clone(s.inFlight)
	return &t
}

// sendsNew reports whether an effect sends a useful message that is not already in flight.
func (x *explorer) sendsNew(s *state, e *effect) bool {
	for _, n := range e.out {
		if _, ok := slices.BinarySearch(s.inFlight, n); !ok && !x.idle(s, n) {
			return true
		}
	}
	return false
}

func (x *explorer) sent(t *state, out []uint32) {
	for _, n := range out {
		if i, ok := slices.BinarySearch(t.inFlight, n); !ok {
			t.inFlight = slices.Insert(t.inFlight, i, n)
		}
	}
}

// tidy reduces the number of states. It drops messages that can never have an effect again. It also
// immediately delivers acknowledgements that do not complete any operation. That is safe, because a
// client that has received one more such acknowledgement sends the same messages and can still do
// everything that it could before.
func (x *explorer) tidy(t *state) {
	for again := true; again; {
		again = false
		for _, n := range t.inFlight {
			l := &x.messages[n]
			if a, ok := l.body.(*protocol.Ack); !ok || a.Status != protocol.StatusOK {
				continue
			}
			c := l.to - x.options.Nodes
			if l.epoch != x.parts[t.clients[c]].epoch && l.epoch != x.parts[t.clients[c]].writerEpoch {
				continue
			}
			e := x.effect(t.clients[c], input{inMessage, n})
			if e.next != t.clients[c] && len(e.acked) == 0 && !e.opened && e.bad == "" && x.quiet(t, e) &&
				x.parts[e.next].install == nil {
				t.clients[c] = e.next
				again = true
			}
		}
	}
	t.inFlight = slices.DeleteFunc(t.inFlight, func(n uint32) bool { return x.idle(t, n) })
}

// idle reports whether a message can never have an effect again. A reply is idle once delivering it
// would change nothing at its client. It stays idle, because clients never forget what they have
// learned. A request is idle once the node has applied or permanently refused it, and the resulting
// replies are idle too.
func (x *explorer) idle(s *state, n uint32) bool {
	l := &x.messages[n]
	if l.to >= x.options.Nodes {
		c := s.clients[l.to-x.options.Nodes]
		p := &x.parts[c]
		if l.epoch != p.epoch && l.epoch != p.writerEpoch {
			return true // belongs to a finished open or epoch
		}
		e := x.effect(c, input{inMessage, n})
		return e.next == c && x.quiet(s, e)
	}
	id := s.nodes[l.to]
	e := x.effect(id, input{inMessage, n})
	if e.next != id || !e.final {
		return false
	}
	if _, ok := l.body.(*protocol.Watermark); ok &&
		int(s.crashes)+int(s.damages) < x.options.Crashes+x.options.Damages {
		return false // the node may forget it
	}
	for _, r := range e.out {
		// A forwarded copy stays in flight by itself, so the forwarder need not send it again.
		_, sent := slices.BinarySearch(s.inFlight, r)
		if (!sent || x.messages[r].to >= x.options.Nodes) && !x.idle(s, r) {
			return false
		}
	}
	return true
}

// quiet reports whether every message that an effect sends is idle or already in flight.
func (x *explorer) quiet(s *state, e *effect) bool {
	for _, n := range e.out {
		if _, ok := slices.BinarySearch(s.inFlight, n); !ok && !x.idle(s, n) {
			return false
		}
	}
	return true
}

// encode appends a state for the frontier.
func (x *explorer) encode(b []byte, number uint32, s *state) []byte {
	b = binary.AppendUvarint(b, uint64(number))
	for _, n := range s.nodes {
		b = binary.AppendUvarint(b, uint64(n))
	}
	for _, c := range s.clients {
		b = binary.AppendUvarint(b, uint64(c))
	}
	b = binary.AppendUvarint(b, uint64(s.record))
	b = append(b, s.opens, s.appends, s.crashes, s.wipes, s.reopens, s.damages)
	b = append(b, s.observed[:]...)
	b = append(b, s.appendedIn[:]...)
	b = append(b, s.tails[:]...)
	b = binary.AppendUvarint(b, uint64(len(s.inFlight)))
	last := uint32(0)
	for _, l := range s.inFlight {
		b = binary.AppendUvarint(b, uint64(l-last))
		last = l
	}
	return b
}

func (x *explorer) decode(b []byte) (uint32, *state, []byte) {
	word := func() uint64 {
		v, n := binary.Uvarint(b)
		b = b[n:]
		return v
	}
	number := uint32(word())
	s := &state{nodes: make([]int32, x.options.Nodes), clients: make([]int32, x.options.Writers)}
	for i := range s.nodes {
		s.nodes[i] = int32(word())
	}
	for i := range s.clients {
		s.clients[i] = int32(word())
	}
	s.record = int32(word())
	s.opens, s.appends, s.crashes, s.wipes, s.reopens, s.damages = b[0], b[1], b[2], b[3], b[4], b[5]
	b = b[6:]
	b = b[copy(s.observed[:], b):]
	b = b[copy(s.appendedIn[:], b):]
	b = b[copy(s.tails[:], b):]
	s.inFlight = make([]uint32, word())
	last := uint32(0)
	for i := range s.inFlight {
		last += uint32(word())
		s.inFlight[i] = last
	}
	return number, s, b
}

// fingerprintSet is a hash set with 16 bytes per slot and a load factor of at most 3/4.
type fingerprintSet struct {
	slots []fingerprint
	n     int
}

// add inserts f and reports whether it was new.
func (s *fingerprintSet) add(f fingerprint) bool {
	if f == (fingerprint{}) {
		f.lo = 1 // zero is an empty slot
	}
	if 4*(s.n+1) > 3*len(s.slots) {
		old := s.slots
		s.slots = make([]fingerprint, max(1<<12, 2*len(old)))
		for _, g := range old {
			if g != (fingerprint{}) {
				s.slots[s.place(g)] = g
			}
		}
	}
	i := s.place(f)
	if s.slots[i] == f {
		return false
	}
	s.slots[i] = f
	s.n++
	return true
}

func (s *fingerprintSet) place(f fingerprint) int {
	mask := len(s.slots) - 1
	i := int(f.lo) & mask
	for s.slots[i] != (fingerprint{}) && s.slots[i] != f {
		i = (i + 1) & mask
	}
	return i
}

// openWithTail is an Open and a read of the tail in one packet. promiseWithTail holds both replies.
type (
	openWithTail struct {
		*protocol.Open
		read *protocol.Fetch
	}
	promiseWithTail struct {
		*protocol.OpenReply
		read *protocol.FetchReply
	}
)
