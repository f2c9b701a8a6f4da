package sim

import (
	"math/rand/v2"
	"slices"

	"github.com/btrlog/btrlog/internal/protocol"
)

// A night is a world of few faults that last: each stays for a quarter of a minute or for more than
// a minute, and some add up. Every log has an application that tries to commit all the time. What
// these applications achieve is the truth by which pager.go judges the health assessment.

// nightFaults are the kinds of fault. A night has spellsPerNight of them, in random order.
var nightFaults = []string{"dead", "darkZone", "hung", "wiped", "full", "store", "moved", "leftBehind",
	"stuckMove", "stuckMove"}

const spellsPerNight = 7

var nightWorld = &focus{name: "night", adjust: func(p *params) {
	r := derive(p.seed, "night's shape")
	s := pick(r, shape{3, 2}, shape{3, 2}, shape{3, 2}, shape{4, 3}, shape{2, 2})
	p.night = true
	p.chaos = forever // it ends sooner
	p.nodes = 6
	p.zones = pick(r, 2, 3)
	p.n = s.n
	p.qw = s.qw
	p.logs = 4
	p.writers = 0
	p.readers = 0
	p.budget = 3 * p.lstSegment
	p.reserve = 3 * p.lstSegment
	p.flushAge = 5 * second
	p.segmentAge = 5 * second
	p.releaseIdle = 15 * second
	p.flushEvery = 300 * millisecond
	p.collectEvery = pick(r, 5*second, 15*second)
}}

// night is the state of such a world.
type night struct {
	*world
	rng   *rand.Rand
	proc  *proc
	pager *pager
	flood bool // the applications write much more than usual
}

// startNight starts the applications, the pager and the faults.
func (w *world) startNight() {
	t := &night{world: w, rng: derive(w.params.seed, "night"), pager: w.startPager()}
	for i, l := range w.logs {
		w.newClient("writer", func(c *client) { t.apply(&writerActor{client: c, log: l}, i > 0) })
	}
	t.proc = w.spawn("night", func(p *proc) {
		p.sleep(5 * second)
		for _, i := range t.rng.Perm(len(nightFaults))[:spellsPerNight] {
			t.inflict(nightFaults[i])
			changed := w.now
			p.sleep(pick(t.rng, noticeWithin, noticeWithin, wellFor) + between(t.rng, 5*second, 10*second))
			t.pager.judge(changed)
			if t.rng.IntN(3) > 0 {
				t.mend()
				p.sleep(between(t.rng, 0, 5*second))
			}
		}
		t.mend()
		w.over = true
	})
}

// apply is a log's application. It either holds the log open, or opens it anew for each append.
func (t *night) apply(a *writerActor, holds bool) {
	for ; !t.healed; a.rest(between(a.rng, second, 2*second)) {
		if a.openLog(openOptions{timeout: 3 * second}) != nil {
			continue
		}
		if !holds {
			a.appendOne()
			a.close()
			continue
		}
		for a.log.held = true; !a.ended() && !t.healed; a.pump(t.now + second) {
			if a.writer.Committed() != a.writer.Next()-1 {
				continue
			}
			a.appendOne()
			for i := 0; t.flood && i < 12; i++ {
				data := makePayload(a.rng.Uint64(), 0, 1, 8000)
				if lsn, err := a.writer.Append(t.now, data); err == nil {
					a.assigned(lsn, data)
				}
			}
		}
		a.log.held = false
	}
}

// noteCommit records that a writer was told of a commit.
func (l *simLog) noteCommit(w *world) {
	if w.params.night {
		l.commits = append(l.commits, w.now)
	}
}

// inflict begins a fault. It lasts until the next call of mend.
func (t *night) inflict(name string) {
	l := pick(t.rng, t.logs...)
	members := t.members(l)
	t.rng.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
	some := members[:1+t.rng.IntN(len(members))]
	t.tracef("fault: %s (log %s)", name, l.name)
	switch name {
	case "dead":
		killAll(some)
	case "darkZone":
		killAll(slices.DeleteFunc(slices.Clone(t.nodes), func(n *node) bool { return n.zone() != some[0].zone() }))
	case "hung":
		for _, n := range some {
			n.hung = n.state == nodeUp
			n.hungAt = t.now
			n.noStore = forever
		}
	case "wiped":
		if t.store.down == 0 && !t.store.readOnly && t.mayLose(members[0]) { // a new disk must register
			t.wipe(members[0])
		}
		killAll(some[1:])
	case "full":
		t.breakStore()
		t.flood = true
	case "moved":
		t.mend()
		var moved protocol.Time
		t.move(l, protocol.StageFence, func() { moved = t.now })
		for end := t.now + 3*second; l.lastCommit(t.now) < moved && t.now < end; {
			t.proc.sleep(10 * millisecond)
		}
		t.breakStore() // the writer is back, but the new members may not have listed the archive
	case "leftBehind":
		t.mend()
		t.move(l, protocol.StageFence, func() {})
		t.proc.sleep(2 * second) // the new members list the archive
		now := t.members(l)
		l.former = slices.DeleteFunc(members, func(n *node) bool { return slices.Contains(now, n) })
		killAll(l.former[t.rng.IntN(2)*min(1, len(l.former)):]) // one may live on with its old view
	case "stuckMove":
		t.move(l, pick(t.rng, protocol.StageInstall, protocol.StageActivate), func() {
			if t.rng.IntN(4) > 0 { // otherwise the writer takes its log back
				t.breakStore()
			}
		})
	case "store":
		t.breakStore()
	default:
		panic("no such fault: " + name)
	}
}

// mend ends all faults. A wiped disk stays empty.
func (t *night) mend() {
	t.tracef("all faults end")
	t.flood = false
	t.store.down = 0
	t.store.readOnly = false
	for _, n := range t.nodes {
		n.hung = false
		n.noStore = 0
		n.refusedAt = 0
		if n.state == nodeUp {
			n.schedule()
		} else {
			n.boot()
		}
	}
}

func (t *night) breakStore() {
	if t.rng.IntN(2) == 0 {
		t.store.down = forever
	} else {
		t.store.readOnly = true
	}
}

// move has maintenance move a log to other nodes. The mover dies at the given stage, unless that is
// StageFence. The moment that it ends, move calls "then".
func (t *night) move(l *simLog, diesAt protocol.Stage, then func()) {
	t.killAt = diesAt
	c := t.newClient("maintainer", func(c *client) {
		defer then()
		a := &writerActor{client: c, log: l, maintenance: true}
		if a.openLog(openOptions{maintenance: true, move: true, timeout: 4 * second}) == nil {
			a.close()
		}
	})
	c.respawn = func() {}
	for !c.proc.dead {
		t.proc.sleep(10 * millisecond)
	}
	t.killAt = protocol.StageFence
}

// members returns the nodes that a log's metadata names.
func (w *world) members(l *simLog) (nodes []*node) {
	e, _, err := w.recorded(l)
	if err != nil {
		panic(err)
	}
	for _, m := range e {
		nodes = append(nodes, w.byID[m.Node])
	}
	return nodes
}

func killAll(nodes []*node) {
	for _, n := range nodes {
		if n.state == nodeUp {
			n.kill()
		}
	}
}
