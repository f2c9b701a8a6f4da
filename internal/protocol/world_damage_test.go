package protocol

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
)

// This file simulates damaged disks. A node loses either its writes since keep or only the log's
// state value. The mend command then serves its repair requests.

// oldDisk is what a disk held at some moment.
type oldDisk struct {
	state []byte
	recs  map[recKey][]byte
}

func (w *world) keep(n *wnode) { n.old = &oldDisk{n.state, maps.Clone(n.recs)} }

// lose takes what the node, which is down, has written since keep, or since it was formatted.
func (w *world) lose(n *wnode) {
	if n.old == nil {
		n.old = &oldDisk{recs: map[recKey][]byte{}}
	}
	n.state, n.recs = n.old.state, maps.Clone(n.old.recs)
	n.losses++
}

func (w *world) loseState(n *wnode) { n.state, n.lostState = nil, true }

// answer is the result of a repair request that is not yet delivered to the node.
type answer struct {
	recorded Recorded
	read     *ReadReply
	by       string
}

// wants performs the repair requests of a damaged node.
func (w *world) wants(n *wnode) {
	w.out.Reset()
	wants := n.shard.Wants(w.now, 8, &w.out)
	w.commit(n)
	for _, want := range wants {
		if want.Record {
			n.got = append(n.got, answer{recorded: w.recorded(), by: "the record"})
		} else if p := w.byInc(want.Peer); p != nil && p.shard != nil {
			read := want.Read
			n.got = append(n.got, answer{read: w.readFrom(p, &read), by: p.name})
		}
	}
}

func (w *world) recorded() Recorded {
	r := Recorded{Epoch: w.reg.epoch, Deleted: w.reg.deleted}
	if last := w.reg.history.Last(); last.Epoch != 0 {
		s := w.settings
		s.Qw, s.Peers = uint8(w.reg.qw), nil
		for _, m := range w.reg.ensemble {
			s.Peers = append(s.Peers, m.Incarnation)
		}
		r.Installed = &Activate{Log: testLog, Epoch: last.Epoch, Start: last.Start, B: last.Start - 1,
			History: w.reg.history, Lost: w.reg.lost.Ranges(), Settings: s}
	}
	return r
}

// takeAnswers delivers the pending results to a node and returns one line for each.
func (w *world) takeAnswers(n *wnode) (lines []string) {
	for _, a := range n.got {
		w.out.Reset()
		if a.read == nil {
			n.shard.Recorded(testLog, a.recorded, &w.out)
			lines = append(lines, fmt.Sprintf("%s: %s has epoch %d", n.name, a.by, a.recorded.Epoch))
		} else {
			stored := n.shard.Repair(w.now, a.read, &w.out)
			lines = append(lines, fmt.Sprintf("%s: %s has sent %d records, %d were missing", n.name, a.by,
				len(a.read.Records), stored))
		}
		w.commit(n)
	}
	n.got = nil
	return lines
}

// readFrom is a hot read without the oracle.
func (w *world) readFrom(n *wnode, r *Read) *ReadReply {
	var out Out
	n.shard.Step(w.now, 1<<30, r, &out)
	n.fill(&out.Replies[0])
	return out.Replies[0].Msg.(*ReadReply)
}

// runWithRepairs is like run, but also serves repair requests.
func (w *world) runWithRepairs(d Time) {
	for range 10 {
		w.run(d / 10)
		for _, n := range w.nodes {
			if n.shard != nil {
				w.wants(n)
				w.takeAnswers(n)
			}
		}
	}
}

// whole reports whether a node has nothing damaged any more.
func (n *wnode) whole() bool {
	if n.shard == nil {
		return false
	}
	l := n.shard.logs[testLog]
	return l != nil && !l.isDamaged()
}

// damageSim draws losses within the failure model: a disk that has lost something counts as gone
// until it is whole again.
type damageSim struct {
	rng          *rand.Rand // nil: none
	left         int
	mended, lost int
}

// mayInstall keeps an owner from what the failure model does not cover: a node with a damaged disk
// as a newcomer, or too many of them.
func (s *sim) mayInstall(e Ensemble, qw int) bool {
	lossy := 0
	for _, m := range e {
		if n := s.byInc(m.Incarnation); n.lossy {
			lossy++
		}
	}
	return lossy <= qw-1
}

func (s *sim) damageStep() {
	d := &s.damage
	if d.rng == nil || d.rng.IntN(100) >= 10 {
		return
	}
	n := s.nodes[d.rng.IntN(len(s.nodes))]
	for _, o := range s.nodes {
		if o.lossy && d.rng.IntN(2) == 0 {
			n = o
		}
	}
	switch r := d.rng.IntN(10); {
	case r == 0:
		if !n.lossy {
			s.keep(n)
		}
	case r == 1:
		if d.left == 0 || n.lossy || !s.mayWipe(n) {
			return
		}
		d.left--
		d.lost++
		s.crash(n)
		n.lossy = true
		if d.rng.IntN(3) == 0 && n.state != nil {
			s.loseState(n)
			s.say("%s loses its state value", n.name)
		} else {
			s.lose(n)
			s.say("%s loses what it wrote last", n.name)
		}
		s.checkDurable("loss at " + n.name)
		if d.rng.IntN(2) == 0 {
			if err := s.restart(n); err != nil {
				s.oracle.violate("restart: %v", err)
			}
		}
	case n.shard == nil:
	case r < 6:
		for _, m := range n.shard.repairs {
			m.next = 0 // the world's clock hardly moves while messages are under way
		}
		s.wants(n)
	default:
		for _, line := range s.takeAnswers(n) {
			s.say("%s", line)
		}
		if n.lossy && n.whole() {
			s.say("%s is whole again", n.name)
			n.lossy = false
			d.mended++
		}
	}
}

// vouches lists what the running nodes would answer to Writer.Confirm.
func (w *world) vouches() string {
	var answers []string
	for _, n := range w.nodes {
		if n.shard != nil {
			answers = append(answers, fmt.Sprintf("%s=%d", n.name, n.shard.Vouches(testLog)))
		}
	}
	return "vouched: " + strings.Join(answers, " ")
}
