package protocol

import (
	"slices"
	"testing"
)

// The peers have archived and dropped the records that are damaged here. This node stores the
// preceding records and would wait for its turn to archive them. It must list the archive instead,
// or the damage would last until that turn.
func TestDamageThatOthersHaveArchivedAsksForALook(t *testing.T) {
	s := NewShard(1, Rules{})
	l := &nodeLog{id: testLog, promised: 1, activated: 1, start: 1, watermark: 5,
		settings: Settings{Qw: 2, Peers: []Incarnation{1, 2, 3}}}
	s.logs[testLog] = l
	for x := LSN(1); x <= 3; x++ {
		l.stored.ensure(1).add(x, 1, uint64(x-1)*100, 100)
	}
	s.RestoreDamage(testLog, Range{4, 5})
	s.RestoreDone(testLog)
	s.Touched(func(LogID) {})
	looks := func() (n int) {
		s.BehindOf(testLog, func(_ LogID, archived LSN, blank bool) {
			if archived != 0 || !blank {
				t.Errorf("a look behind LSN %d, at once: %v", archived, blank)
			}
			n++
		})
		return n
	}
	var out Out
	reply := &ReadReply{Log: testLog, Incarnation: 2, Activated: 1, CLSN: 5, Highest: 5}
	if s.Repair(1, reply, &out); looks() != 0 {
		t.Error("a look although nobody has archived anything")
	}
	reply.ArchivedThrough = 5
	s.Repair(2, reply, &out)
	touched := 0
	if s.Touched(func(LogID) { touched++ }); touched != 1 || looks() != 1 {
		t.Errorf("touched %d times, %d looks", touched, looks())
	}
	s.Archived(3, testLog, []ArchivedObject{{First: 1, Last: 5, Label: 1, CLSN: 5}}, &out)
	if looks() != 0 || l.isDamaged() {
		t.Errorf("after the look: %+v", l.status())
	}
}

// The writer has closed the log. A node that lost what it wrote last learns from one other node how
// many LSNs there were, so it is not in doubt about a window of LSNs that nobody ever assigned.
func TestEndOfAClosedLogEndsTheDoubt(t *testing.T) {
	for _, c := range []struct {
		what    string
		before  Epoch // under which the node may have acknowledged something before the loss
		end     LSN
		doubt   LSN
		damaged []Range
	}{
		{"closed", 3, 8, 0, []Range{{5, 7}}},
		{"not closed", 3, 0, 5, nil},
		{"an open that is not on record yet may have repaired LSNs behind the end", 4, 8, 5, nil},
	} {
		s := NewShard(1, Rules{})
		l := &nodeLog{id: testLog, promised: 4, activated: 3, start: 1,
			settings: Settings{Window: 16, Qw: 2, Peers: []Incarnation{1, 2, 3}}}
		l.doubt, l.lossEpoch = 5, c.before
		s.logs[testLog] = l
		s.RestoreDone(testLog)
		s.startRepair(l)
		var out Out
		s.Repair(1, &ReadReply{Log: testLog, Incarnation: 2, Activated: 3, Highest: 7, End: c.end}, &out)
		if l.doubt != c.doubt || !slices.Equal(l.damaged, c.damaged) || l.end != c.end && c.doubt == 0 {
			t.Errorf("%s: in doubt from LSN %d, damaged %v, end %d", c.what, l.doubt, l.damaged, l.end)
		}
	}
}

// The nodes learn the end from Close, and forget it when the log is opened again.
func TestNodesLearnTheEndOfAClosedLog(t *testing.T) {
	w := newWorld()
	for _, n := range []string{"a", "b", "c"} {
		w.addNode(n)
	}
	w.reg.ensemble, w.reg.qw = w.members("a", "b", "c"), 2
	first := &client{name: "w1", given: map[LSN]string{}}
	second := &client{name: "w2", given: map[LSN]string{}}
	w.clients = append(w.clients, first, second)
	ends := func() (out []LSN) {
		for _, n := range []string{"a", "b", "c"} {
			out = append(out, w.node(n).shard.logs[testLog].end)
		}
		return out
	}
	w.open(first, nil, 0, nil)
	w.run(0)
	for range 3 {
		if _, err := w.append(first, "x"); err != nil {
			t.Fatal(err)
		}
	}
	w.run(0)
	first.writer.Finish()
	if first.writer.Settled() {
		t.Error("settled before any node knows the end")
	}
	w.run(100 * Millisecond)
	if got := ends(); !slices.Equal(got, []LSN{4, 4, 4}) || !first.writer.Settled() {
		t.Errorf("after the close the nodes know the ends %v", got)
	}
	w.open(second, nil, 0, nil)
	w.run(100 * Millisecond)
	if got := ends(); !slices.Equal(got, []LSN{0, 0, 0}) {
		t.Errorf("after the next open the nodes know the ends %v", got)
	}
}

// Two nodes lose records of an open under way. If that open installed them, they would be in doubt
// after it, and the third node alone could not tell any later open where the log ends. So a node
// refuses the open that it had promised to before its loss was looked up, and takes part in the
// next.
func TestNodeStaysOutOfAnOpenThatLeavesItInDoubt(t *testing.T) {
	for _, c := range []struct {
		what    string
		doubt   LSN
		damaged []Range
		epoch   Epoch
		status  Status
	}{
		{"in doubt, the open of the loss", 5, nil, 4, StatusUnavailable},
		{"in doubt, the next open", 5, nil, 5, StatusOK},
		{"a window behind the committed records is damaged, the open of the loss", 0, []Range{{5, 9}}, 4,
			StatusUnavailable},
		{"a window behind the committed records is damaged, the next open", 0, []Range{{5, 9}}, 5, StatusOK},
		{"only committed records are damaged", 0, []Range{{2, 6}}, 4, StatusOK},
	} {
		s := NewShard(1, Rules{})
		l := &nodeLog{id: testLog, promised: 4, activated: 3, start: 1, watermark: 6,
			settings: Settings{Window: 16, Qw: 2, Peers: []Incarnation{1, 2, 3}}}
		l.doubt, l.damaged, l.lossEpoch = c.doubt, c.damaged, 4
		s.logs[testLog] = l
		var out Out
		s.Step(1, 0, &Open{Log: testLog, Epoch: c.epoch}, &out)
		if r := out.Replies[0].Msg.(*OpenReply); r.Status != c.status {
			t.Errorf("%s: the node answers %v, want %v", c.what, r.Status, c.status)
		}
	}
}

// The lost writes may include a later promise, so even the activated epoch may be fenced.
func TestUnsureNodeRepeatsNoActivation(t *testing.T) {
	s := NewShard(1, Rules{})
	m := &Activate{Log: testLog, Epoch: 1, Incarnation: 1, Start: 1, History: History{{Epoch: 1, Start: 1}}}
	var out Out
	s.activate(0, m, &out)
	s.RestoreLostState(testLog)
	s.activate(0, m, &out)
	if first, again := out.Acks[0].Ack.Status, out.Acks[1].Ack.Status; first != StatusOK || again != StatusUnavailable {
		t.Errorf("the activation got %v, and after the loss %v; want a refusal then", first, again)
	}
}
