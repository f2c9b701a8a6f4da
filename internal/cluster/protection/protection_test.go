package protection

import (
	"fmt"
	"math/bits"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

// truth is a random log together with the facts that its reports may hide.
type truth struct {
	Log
	archived, committed protocol.LSN
	good                map[protocol.LSN]set // readable, valid copies on members that answer
	accepting           set
}

// draw makes a log. In a calm log, all members that answer know the watermark, nothing lies above
// it, and fewer than Qw members are absent or in doubt.
func draw(r *rand.Rand, calm bool) *truth {
	n := 1 + r.IntN(7)
	w := &truth{good: map[protocol.LSN]set{}, committed: protocol.LSN(r.IntN(9))}
	w.Qw, w.archived = n/2+1+r.IntN(n-n/2), protocol.LSN(r.IntN(int(w.committed)+1))
	start := 1 + protocol.LSN(r.IntN(int(w.committed)+1))
	w.History, _ = protocol.History{{Epoch: 1, Start: 1}}.Add(2, start)
	w.Members = make([]Member, n)
	unknown := 0
	for i := range w.Members {
		m := &w.Members[i]
		m.Node, m.Full = fmt.Sprint(i), r.IntN(8) == 0
		if host := r.IntN(12); host < 6 { // a host is in one zone
			m.Host, m.Zone = fmt.Sprint("h", host), []string{"a", "b", "c", "a", "b", ""}[host]
		} else {
			m.Zone = []string{"a", "b", "c", "d", "c", ""}[host-6]
		}
		if m.Committed, m.Archived = w.committed, w.archived; !calm {
			m.Committed = protocol.LSN(r.Uint64N(uint64(w.committed) + 1))
			m.Archived = protocol.LSN(r.Uint64N(uint64(w.archived) + 1))
		}
		if fault := r.IntN(10); fault < 3 && (!calm || unknown+1 < w.Qw) {
			unknown++
			m.Absent, m.Unsure = []string{"does not answer", "", ""}[fault], fault == 1
			if fault == 2 {
				m.DoubtFrom = 1 + protocol.LSN(r.Uint64N(uint64(w.committed)+1))
			}
		}
		if m.Absent == "" && !m.Unsure && !m.Full {
			w.accepting |= 1 << i
		}
	}
	top := w.committed
	if !calm {
		top += protocol.LSN(r.IntN(3))
	}
	for x := protocol.LSN(1); x <= top; x++ {
		for k, i := range r.Perm(n) {
			w.store(r, i, x, x <= w.committed && k < w.Qw)
		}
	}
	return w
}

// store decides what member i has of record x. A member that acknowledged it once had a valid copy.
func (w *truth) store(r *rand.Rand, i int, x protocol.LSN, acknowledged bool) {
	m, label := &w.Members[i], w.History.At(x).Epoch
	switch {
	case !acknowledged && r.IntN(3) == 0, m.DoubtFrom != 0 && x >= m.DoubtFrom && r.IntN(2) == 0:
		return
	case !acknowledged && label == 2 && r.IntN(3) == 0:
		label = 1 // void
	case r.IntN(15) == 0:
		m.Damaged = append(m.Damaged, protocol.Range{From: x, To: x})
	case m.Absent == "" && !m.Unsure:
		w.good[x] |= 1 << i
	}
	m.Held = append(m.Held, protocol.Extent{From: x, To: x, Label: label})
}

// enumerate tries every combination of failed hosts or zones. It returns the highest number of
// failures after which ok always holds, or the number of domains in "living" if ok always holds.
func (w *truth) enumerate(zones bool, living set, ok func(left set) bool) int {
	var names []string
	of := make([]int, len(w.Members))
	var in uint
	for i, m := range w.Members {
		name := m.Zone
		if !zones {
			name = m.Host + strings.Repeat(m.Node, 1-min(1, len(m.Host)))
		}
		if name != "" && !slices.Contains(names, name) {
			names = append(names, name)
		}
		if of[i] = slices.Index(names, name); of[i] >= 0 && living.has(i) {
			in |= 1 << of[i]
		}
	}
	best := bits.OnesCount(in)
	for failed := range uint(1) << len(names) {
		var left set
		for i := range w.Members {
			if of[i] < 0 && failed == 0 || of[i] >= 0 && failed&(1<<of[i]) == 0 {
				left |= 1 << i
			}
		}
		if !ok(left) {
			best = min(best, bits.OnesCount(failed)-1)
		}
	}
	return best
}

// margins returns the margins that the given members have alone.
func (w *truth) margins(counted set) (data, appends Margin) {
	var living set
	for i, m := range w.Members {
		if m.Absent == "" {
			living |= 1 << i
		}
	}
	keeps := func(left set) bool {
		for x := w.archived + 1; x <= w.committed; x++ {
			if w.good[x]&left&counted == 0 {
				return false
			}
		}
		return true
	}
	writes := func(left set) bool { return (left & counted & w.accepting).size() >= w.Qw }
	return Margin{w.enumerate(false, living, keeps), w.enumerate(true, living, keeps)},
		Margin{w.enumerate(false, living, writes), w.enumerate(true, living, writes)}
}

func TestAgainstEnumeration(t *testing.T) {
	seen := map[Margin]bool{}
	for seed := range uint64(20000) {
		calm := seed%2 == 0
		w := draw(rand.New(rand.NewPCG(seed, 1)), calm)
		got := Assess(&w.Log)
		data, appends := w.margins(1<<len(w.Members) - 1)
		// A member that cannot tell where the log ends counts for no margin, but does no harm
		// either.
		var knowing set
		for i, m := range w.Members {
			if m.DoubtFrom == 0 && !m.abstainsOn(got.Top+1) {
				knowing |= 1 << i
			}
		}
		knownData, knownAppends := w.margins(knowing)
		data = data.Min(Margin{max(knownData.Nodes, 0), max(knownData.Zones, 0)})
		appends = appends.Min(Margin{max(knownAppends.Nodes, 0), max(knownAppends.Zones, 0)})
		if got.Appends != appends || got.Data.Min(data) != got.Data || calm && got.Data != data {
			t.Fatalf("seed %d: data %#v, appends %#v; the truth is %#v and %#v\n%+v", seed, got.Data, got.Appends,
				data, appends, w)
		}
		seen[got.Data] = true
	}
	if len(seen) < 15 {
		t.Errorf("only %d different margins were drawn", len(seen))
	}
}

// logOf makes a log with records 1..10. A member is a zone's letter, then optionally a host's
// digit, then "-" if it is absent, "<" if it lacks records 6..10, or "!" if it is full.
func logOf(g placement.Goal, qw int, members string) *Log {
	l := &Log{Goal: g, Qw: qw, History: protocol.History{{Epoch: 1, Start: 1}}}
	for i, word := range strings.Fields(members) {
		m := Member{Node: fmt.Sprint("n", i), Zone: strings.Trim(word[:1], "_"), Host: strings.Trim(word[1:], "-<!")}
		m.Committed, m.Held, m.Bytes = 10, []protocol.Extent{{From: 1, To: 10, Label: 1}}, 1000
		switch word[len(word)-1] {
		case '-':
			m.Absent = "does not answer"
		case '<':
			m.Held[0].To, m.Bytes = 5, 500
		case '!':
			m.Full = true
		}
		l.Members = append(l.Members, m)
	}
	return l
}

func TestProfiles(t *testing.T) {
	of := placement.GoalOf
	plain, node, zone := placement.Goal{N: 3, Qw: 2, Zones: 3}, of(protocol.SurviveNode), of(protocol.SurviveZone)
	six, cheap := of(protocol.SurviveZoneAndNode), of(protocol.SurviveZoneAndNodeCheap)
	for _, c := range []struct {
		goal          placement.Goal
		qw            int
		members, want string
	}{
		{plain, 2, "a b c", "{2 2} {1 1} 0 "},
		{plain, 2, "a1 b1 c1", "{0 0} {0 0} 0 "},
		{plain, 2, "a b _", "{2 1} {1 0} 0 spans 2 of 3 zones"},
		{plain, 2, "a b c!", "{2 2} {0 0} 0 has 2 of 3 nodes"},
		{plain, 2, "a b< c<", "{0 0} {1 1} 500 has records on 1 node instead of 2"},
		{plain, 2, "a b- c-", "{-1 -1} {-1 -1} 1000 cannot be opened, 2 nodes must answer"},
		{plain, 2, "a b! c!", "{2 2} {-1 -1} 0 accepts no appends"},
		{plain, 2, "a< b< c-", "{-1 -1} {0 0} 500 has committed records on no node that answers"},
		{node, 2, "a a a<", "{1 0} {1 0} 0 "},
		{node, 2, "a1 a1 a", "{1 0} {0 0} 0 would stop with one more node"},
		{node, 2, "a a< a-", "{0 0} {0 0} 500 would lose data with one more node"},
		{zone, 2, "a b c", "{2 2} {1 1} 0 "},
		{zone, 2, "a a c", "{2 1} {1 0} 0 would stop with a zone"},
		{zone, 2, "a a c<", "{1 0} {1 0} 0 would lose data with a zone"},
		{six, 4, "a a b b c< c<", "{3 1} {2 1} 0 "},
		{six, 4, "a a b b c c-", "{4 2} {1 0} 0 would stop with a zone"},
		{six, 4, "a a b b< c< c<", "{2 1} {2 1} 500 would lose data with a zone and one more node"},
		{cheap, 4, "a a b b", "{3 1} {0 0} 0 "},
		{cheap, 4, "a a b b-", "{2 1} {-1 -1} 1000 accepts no appends"},
		{cheap, 3, "a a b", "{2 1} {0 0} 0 would lose data with a zone and one more node"},
	} {
		r := Assess(logOf(c.goal, c.qw, c.members))
		got := fmt.Sprintf("{%d %d} {%d %d} %d %s", r.Data.Nodes, r.Data.Zones, r.Appends.Nodes, r.Appends.Zones,
			r.AtRiskBytes, r.Below)
		if got != c.want {
			t.Errorf("%+v on %q: %q, want %q", c.goal, c.members, got, c.want)
		}
	}
}

func TestExcludedRecords(t *testing.T) {
	five := protocol.LSN(5)
	for what, change := range map[string]func(*Log){
		"lost":     func(l *Log) { l.Lost = []protocol.Range{{From: 6, To: 10}} },
		"trimmed":  func(l *Log) { l.TrimBefore = 11 },
		"archived": func(l *Log) { l.Members[0].Archived = 10 },
		"newer":    func(l *Log) { l.Through = &five },
	} {
		l := logOf(placement.Goal{N: 3, Qw: 2}, 2, "a b c<")
		if r := Assess(l); r.Copies != 2 || r.Problems[0] != (Problem{"n2", "lacks LSN 6..10", true}) {
			t.Fatalf("%+v", r)
		}
		change(l)
		if r := Assess(l); r.Copies != 3 || len(r.Problems) > 0 {
			t.Errorf("a node lacks records that are %s: %+v", what, r)
		}
	}
}

func TestAFullNodeThatLacksRecordsIsCalledFull(t *testing.T) {
	l := logOf(placement.Goal{N: 3, Qw: 2}, 2, "a b c<")
	l.Members[2].Full = true
	if r := Assess(l); r.Problems[0] != (Problem{"n2", "is full and lacks LSN 6..10", true}) {
		t.Errorf("%+v", r)
	}
}

func TestTheNextCommitIsOnAWriteQuorumOnly(t *testing.T) {
	for _, c := range []struct {
		members string
		qw      int
		want    Margin
	}{
		{members: "a b c", qw: 2, want: Margin{Nodes: 1, Zones: 1}},
		{members: "a b c", qw: 3, want: Margin{Nodes: 2, Zones: 2}},
		{members: "a b c", qw: 1},
		{members: "a a b", qw: 2, want: Margin{Nodes: 1}},
		{members: "a b c-", qw: 2, want: Margin{Nodes: 1, Zones: 1}},
		{members: "a a b b c c", qw: 4, want: Margin{Nodes: 3, Zones: 1}},
	} {
		goal := placement.Goal{N: len(strings.Fields(c.members)), Qw: c.qw}
		if r := Assess(logOf(goal, c.qw, c.members)); r.Guaranteed != c.want {
			t.Errorf("%s with a quorum of %d: %v, want %v", c.members, c.qw, r.Guaranteed, c.want)
		}
	}
}

func TestSentence(t *testing.T) {
	var s Summary
	g := placement.Goal{N: 3, Qw: 2, Zones: 3}
	for _, c := range [][2]string{
		{"a b c", "The only log can lose 1 node or 1 zone without losing data, " +
			"and 1 node or 1 zone without stopping appends."},
		{"a a c-", "1 of 2 logs is below its profile. " +
			"Every log can still lose 1 node (but not a whole zone) without losing data. " +
			"If one more node fails, appends may stop."},
		{"a b- c-", "1 of 3 logs accepts no appends. Some committed records may be on no node that answers."},
	} {
		r := Assess(logOf(g, 2, c[0]))
		if s.Add(g, &r, 1); s.Sentence() != c[1] {
			t.Errorf("after %q: %s", c[0], s.Sentence())
		}
	}
	if s.Below != 2 || s.BlockedByZoneLoss != 2 || s.WithoutQuorum != 1 || s.AtRiskBytes != 1000 {
		t.Errorf("%+v", s)
	}
}
