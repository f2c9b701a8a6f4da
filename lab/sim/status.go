package sim

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/bits"
	"math/rand/v2"
	"slices"

	"github.com/btrlog/btrlog/internal/cluster/protection"
	"github.com/btrlog/btrlog/internal/cluster/survey"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst"
)

// The status check compares the margins of package protection with the truth. The truth comes from
// the writers' acknowledgements, the object store and the nodes' disks, by trying every combination
// of failures. The margins must never be better, and must be equal when nothing is in flight. The
// check runs between two events and changes nothing, so it does not affect the course of a seed.

// statusEvery is the mean number of events between two checks.
const statusEvery = 2000

// statusCheck is the state of the status check.
type statusCheck struct {
	rng  *rand.Rand
	next int // the event after which the next check is due
}

// checkStatus checks a random log if a check is due. It leaves the mutants of other rules to the
// checks of those rules.
func (w *world) checkStatus() {
	s := &w.status
	if w.steps < s.next || w.failure != nil || w.mutant.Name != "" && !w.mutant.breaksStatus() {
		return
	}
	flying := func(s *node) bool { return s.core != nil && s.core.InFlight() > 0 }
	if slices.ContainsFunc(w.nodes, func(n *node) bool { return slices.ContainsFunc(n.shards(), flying) }) {
		return // a node reports its status only with no write in flight
	}
	if s.rng == nil {
		s.rng = derive(w.params.seed, "status")
	}
	s.next = w.steps + 1 + s.rng.IntN(2*statusEvery)
	l, cat := w.logs[s.rng.IntN(len(w.logs))], w.newBareCatalog()
	rec, err := cat.Load(context.Background(), l.name)
	if err != nil || rec.Record.ID != l.id || rec.Record.Ensemble == "" {
		return
	}
	e, err := cat.LoadEnsemble(context.Background(), rec.Record.Ensemble)
	if err != nil {
		return
	}
	in := survey.Input(&rec)
	for _, m := range e {
		// Where the world has no zones, any will do. Two nodes of a zone may share a host.
		p := protection.Member{Node: string(m.Node), Zone: m.Zone, Absent: "is gone"}
		if p.Zone == "" {
			p.Zone = pick(s.rng, "a", "b", "c", "d", "")
		}
		p.Host = fmt.Sprint(p.Zone, "/", s.rng.IntN(4))
		if n := w.byID[m.Node]; n.core != nil && n.inc == m.Incarnation {
			st, _ := n.of(l.id).core.Log(l.id)
			p.Absent, p.Report, p.Current = "", n.report(l.id, in.History), st.Activated == in.History.Last().Epoch
		}
		in.Members = append(in.Members, p)
	}
	w.compareStatus(l, &in, rec.Record.LostRanges())
}

// report returns what the node's status says about a log.
func (n *node) report(log protocol.LogID, h protocol.History) protection.Report {
	core := n.of(log).core
	s, ok := core.Log(log)
	r := protection.Report{Committed: s.CLSN, Archived: s.ArchivedThrough, Damaged: s.Damaged, DoubtFrom: s.Doubt,
		Unsure: s.Unsure, Full: core.Stats().Full}
	if r.Held, r.Partial = core.Machine().Held(log); !ok && n.core.Forgetful() {
		r.DoubtFrom = 1
	}
	if n.world.mutant.StatusByHighest && s.Highest > s.ArchivedThrough {
		r.Held = []protocol.Extent{{From: s.ArchivedThrough + 1, To: s.Highest, Label: h.Last().Epoch}}
	}
	if n.world.mutant.CountDoubters {
		r.DoubtFrom = 0
		r.Damaged = nil
	}
	return r
}

func (m *Mutant) breaksStatus() bool { return m.StatusByHighest || m.CountDoubters }

func (w *world) compareStatus(l *simLog, in *protection.Log, lost protocol.LostRanges) {
	got := protection.Assess(in)
	archived := w.archivedThrough(l)
	committed := max(w.check.log(l.id).acked, in.History.Last().Start-1, archived)
	holders := map[protocol.LSN]uint{}
	var living, accepting, intact, knowing uint
	var knownArchived, knownCommitted protocol.LSN
	unknown, damaged := 0, false
	for i, m := range in.Members {
		if m.Absent != "" || m.DoubtFrom != 0 {
			unknown++
		}
		if m.Absent != "" {
			continue
		}
		if living |= 1 << i; !m.Full && !m.Unsure {
			accepting |= 1 << i
		}
		knownArchived, knownCommitted = max(knownArchived, m.Archived), max(knownCommitted, m.Committed)
		damaged = damaged || m.Unsure || len(m.Damaged) > 0
		if m.Current && !m.Unsure && m.DoubtFrom == 0 && len(m.Damaged) == 0 {
			intact |= 1 << i
		}
		n := w.byID[protocol.NodeID(m.Node)]
		if n.knowsEnd(l.id, got.Top) {
			knowing |= 1 << i
		}
		n.eachCopy(l.id, archived, in.History, func(x protocol.LSN) { holders[x] |= 1 << i })
	}
	sets := map[uint]bool{}
	for _, r := range kept(archived+1, committed, lost) {
		for x := r.From; x <= r.To && !sets[0]; x++ {
			// A move also leaves out the archived records that follow a gap in the archive.
			leftOut := x < in.History.Last().Start && bits.OnesCount(intact&^holders[x]) > len(in.Members)-in.Qw
			if !leftOut || !w.inArchive(l, x) {
				sets[holders[x]] = true
			}
		}
	}
	data := marginWithout(in.Members, living, knowing, func(left uint) bool {
		for s := range sets {
			if s&left == 0 {
				return false
			}
		}
		return true
	})
	appends := marginWithout(in.Members, living, knowing, func(left uint) bool {
		return bits.OnesCount(left&accepting) >= in.Qw
	})
	calm := knownArchived == archived && knownCommitted == committed && got.Top == committed && unknown < in.Qw &&
		!damaged
	if w.counters.add(&w.counters.StatusChecks); calm && len(sets) > 0 {
		w.counters.add(&w.counters.StatusEqual)
	}
	if got.Appends != appends || got.Data.Min(data) != got.Data || calm && got.Data != data {
		w.fail("status", "log %s, archived through %d and committed through %d: the margins for data and appends are "+
			"%#v and %#v, but the disks say %#v and %#v; %+v", l.name, archived, committed, got.Data, got.Appends,
			data, appends, *in)
	}
}

// inArchive reports whether an object proves that a record is committed.
func (w *world) inArchive(l *simLog, x protocol.LSN) bool {
	objects, err := w.newArchive(true, w.ids).ListObjects(context.Background(), l.id, 0)
	return err == nil && provenThrough(x-1, objects, nil) >= x
}

// eachCopy visits the LSNs above floor of which the node's disk has a readable copy that is not
// void.
func (n *node) eachCopy(log protocol.LogID, floor protocol.LSN, h protocol.History, visit func(protocol.LSN)) {
	v := n.of(log).core.View()
	v.Streams(binary.BigEndian.AppendUint64(nil, uint64(log)), func(id lst.StreamID) bool {
		void := uint64(h.VoidFrom(protocol.Epoch(binary.BigEndian.Uint64(id[8:]))))
		for _, have := range v.Extents(id, nil) {
			for x := max(have.From, uint64(floor)+1); x < min(have.To, void); x++ {
				if n.damaged {
					if _, err := v.Get(id, x, nil); err != nil {
						continue
					}
				}
				visit(protocol.LSN(x))
			}
		}
		return true
	})
}

// knowsEnd reports whether the node would tell an open that the LSN after top is absent.
func (n *node) knowsEnd(log protocol.LogID, top protocol.LSN) bool {
	core := n.of(log).core
	s, ok := core.Log(log)
	if !ok {
		return !n.core.Forgetful()
	}
	hidesEnd := func(r protocol.Range) bool { return r.From <= top+1 && top+1 <= r.To }
	return !s.Unsure && s.Doubt == 0 && !slices.ContainsFunc(s.Damaged, hidesEnd)
}

// marginWithout is like marginOf, but no failure is allowed that relies on a member outside the set
// "knowing". Such a member cannot help to open the log.
func marginWithout(members []protection.Member, living, knowing uint, ok func(left uint) bool) protection.Margin {
	without := marginOf(members, living, func(left uint) bool { return ok(left & knowing) })
	without = protection.Margin{Nodes: max(without.Nodes, 0), Zones: max(without.Zones, 0)}
	return marginOf(members, living, ok).Min(without)
}

// marginOf tries every set of failed members. It returns how many hosts, and how many zones, may
// fail while ok holds for the remaining members. The result is at most the number of living ones.
func marginOf(members []protection.Member, living uint, ok func(left uint) bool) protection.Margin {
	// count returns the number of hosts and zones that have a member in s.
	count := func(s uint) (m protection.Margin) {
		for i := range members {
			host, zone := s&(1<<i) != 0, s&(1<<i) != 0 && members[i].Zone != ""
			for j := range i {
				host = host && (s&(1<<j) == 0 || members[j].Host != members[i].Host)
				zone = zone && (s&(1<<j) == 0 || members[j].Zone != members[i].Zone)
			}
			if host {
				m.Nodes++
			}
			if zone {
				m.Zones++
			}
		}
		return m
	}
	margin := count(living)
	for failed := range uint(1) << len(members) {
		if failed&^living != 0 || ok(living&^failed) {
			continue
		}
		m := count(failed)
		if failed != 0 {
			m.Zones = max(m.Zones, 1) // a node without a zone fails with any zone
		}
		margin = margin.Min(protection.Margin{Nodes: m.Nodes - 1, Zones: m.Zones - 1})
	}
	return margin
}
