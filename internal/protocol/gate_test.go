package protocol

import (
	"bytes"
	"reflect"
	"testing"
)

// gated is a shard with its gate. Senders are numbered, and the replies to each are kept.
type gated struct {
	t     *testing.T
	shard *Shard
	gate  *Gate[Peer]
	out   Out
}

func newGated(t *testing.T, rules Rules) *gated {
	return &gated{t: t, shard: NewShard(5, rules), gate: NewGate[Peer](rules)}
}

// send hands a message to the node and returns the statuses of the answers that came at once.
func (g *gated) send(from Peer, m Request) []Status {
	g.t.Helper()
	g.out.Reset()
	switch g.gate.Hold(g.shard, from, m) {
	case HeldNot:
		g.shard.Step(0, from, m, &g.out)
	case HeldFull:
		g.shard.Refuse(from, m, Verdict{Status: StatusOverloaded}, &g.out)
	}
	return g.answers()
}

// found ends the read of the log's record.
func (g *gated) found(r OnRecord, failed bool) []Status {
	g.out.Reset()
	g.gate.Found(testLog, r, failed, func(k Kept[Peer], v Verdict) {
		if v.Status == StatusOK {
			g.shard.Step(0, k.From, k.Msg, &g.out)
		} else {
			g.shard.Refuse(k.From, k.Msg, v, &g.out)
		}
	})
	return g.answers()
}

func (g *gated) answers() (got []Status) {
	g.shard.Finish(&g.out)
	for _, a := range g.out.Acks {
		got = append(got, a.Ack.Status)
	}
	for _, r := range g.out.Replies {
		got = append(got, r.Msg.Outcome())
	}
	return got
}

func (g *gated) want(what string, got []Status, want ...Status) {
	g.t.Helper()
	if !reflect.DeepEqual(got, want) {
		g.t.Errorf("%s: answered %v, want %v", what, got, want)
	}
}

func (g *gated) looks(what string, want int) {
	g.t.Helper()
	if got := len(g.gate.Lookups(nil)); got != want {
		g.t.Errorf("%s: %d reads of the record, want %d", what, got, want)
	}
}

func openAt(e Epoch, n Nonce) *Open { return &Open{Log: testLog, Epoch: e, Nonce: n, Name: "log"} }

func activateAt(e Epoch, n Nonce) *Activate {
	return &Activate{Log: testLog, Epoch: e, Nonce: n, Incarnation: 5, Start: 1, History: History{{e, 1}},
		Settings: Settings{Name: "log", Window: 8, SegmentBytes: MinSegmentBytes}}
}

// A node promises only to an open that it has seen on record, and reads the record once for an
// open.
func TestPromiseNeedsRecord(t *testing.T) {
	g := newGated(t, Rules{})
	fetch := &Fetch{Log: testLog, Epoch: 1, Incarnation: 5, To: MaxLSN, MaxBytes: 100}
	g.want("an open", g.send(1, openAt(1, 11)))
	g.want("the read behind it", g.send(1, fetch))
	g.want("both again", append(g.send(1, openAt(1, 11)), g.send(1, fetch)...))
	g.looks("one open", 1)
	g.want("on record", g.found(OnRecord{State: RecordLive, Epoch: 1, Nonce: 11}, false), StatusOK, StatusOK)
	g.want("the same open again", g.send(1, openAt(1, 11)), StatusOK)
	g.want("its activation", g.send(1, activateAt(1, 11)), StatusOK)
	g.looks("what is promised already", 0)

	g.want("the same epoch in another store", g.send(2, openAt(1, 22)))
	g.want("is not on record here", g.found(OnRecord{State: RecordLive, Epoch: 1, Nonce: 11}, false), StatusNotOnRecord)
	g.want("a higher epoch there", g.send(2, openAt(7, 22)))
	g.want("is not either", g.found(OnRecord{State: RecordLive, Epoch: 1, Nonce: 11}, false), StatusNotOnRecord)
	g.want("nor its activation", append(g.send(2, activateAt(7, 22)),
		g.found(OnRecord{State: RecordLive, Epoch: 1, Nonce: 11}, false)...), StatusNotOnRecord)
	g.want("nor a deletion", append(g.send(2, &Drop{Log: testLog, Epoch: 7, Incarnation: 5}),
		g.found(OnRecord{State: RecordLive, Epoch: 1, Nonce: 11}, false)...), StatusNotOnRecord)
	if st, _ := g.shard.Log(testLog); st.Promised != 1 || st.Activated != 1 || st.Deleted {
		t.Errorf("what another store's clients left: %+v", st)
	}
	g.looks("each of them", 4)

	g.want("an open that was overtaken", append(g.send(3, openAt(2, 33)),
		g.found(OnRecord{State: RecordLive, Epoch: 3, Nonce: 44}, false)...), StatusFenced)
	g.want("the store is away", append(g.send(3, openAt(3, 44)), g.found(OnRecord{}, true)...), StatusUnavailable)
	g.want("a deletion", append(g.send(3, &Drop{Log: testLog, Epoch: 3, Incarnation: 5}),
		g.found(OnRecord{State: RecordDeleted}, false)...), StatusOK)
	if g.gate.Waiting() != 0 {
		t.Errorf("%d requests are left", g.gate.Waiting())
	}
}

// A lookup refuses only requests that arrived before it began, because the metadata may have
// changed since.
func TestPromiseReadsRecordAgain(t *testing.T) {
	g := newGated(t, Rules{})
	g.send(1, openAt(1, 11))
	g.looks("the first", 1)
	g.send(2, openAt(2, 22))
	g.want("an old answer", g.found(OnRecord{State: RecordLive, Epoch: 1, Nonce: 11}, false), StatusOK)
	g.looks("what came later", 1)
	g.want("a new answer", g.found(OnRecord{State: RecordLive, Epoch: 2, Nonce: 22}, false), StatusOK)
	if st, _ := g.shard.Log(testLog); st.Promised != 2 {
		t.Errorf("promised %d", st.Promised)
	}
}

func TestGateIsBounded(t *testing.T) {
	g := newGated(t, Rules{})
	for i := range maxKeptLog {
		g.want("one more", g.send(Peer(i), openAt(1, 11)))
	}
	g.want("one too many", g.send(maxKeptLog, openAt(1, 11)), StatusOverloaded)
	for log := LogID(1000); g.gate.Waiting() < maxKept; log++ {
		g.send(1, &Open{Log: log, Epoch: 1, Nonce: 1})
	}
	g.want("one too many in all", g.send(1, &Open{Log: 1, Epoch: 1, Nonce: 1}), StatusOverloaded)
	if n := len(g.gate.Drain()); n != maxKept || g.gate.Waiting() != 0 {
		t.Errorf("%d were left, and then %d", n, g.gate.Waiting())
	}
}

// storedCopies is what a driver has stored.
type storedCopies map[LSN][]byte

func (c storedCopies) Compare(_ LogID, _ Epoch, lsn LSN, data []byte) Status {
	if !bytes.Equal(c[lsn], data) {
		return StatusConflict
	}
	return StatusOK
}

// A stored LSN is acknowledged again only if the bytes match. A mismatch stops the writer.
func TestAppendIsCompared(t *testing.T) { testAppendIsCompared(t, false) }

func testAppendIsCompared(t *testing.T, uncompared bool) {
	s := NewShard(5, Rules{AckUncompared: uncompared})
	stored := storedCopies{}
	s.SetCopies(stored)
	var out Out
	send := func(m Request) Ack {
		out.Reset()
		s.Step(0, 0, m, &out)
		for _, r := range out.records() {
			stored[r.LSN] = bytes.Clone(r.Data)
		}
		return out.Acks[0].Ack
	}
	record := func(data string) *Append {
		return &Append{Log: testLog, Epoch: 1, Label: 1, Incarnation: 5, First: 1, Count: 1, SegStart: 1,
			Block: AppendRecord(nil, []byte(data), false)}
	}
	send(activateAt(1, 11))
	if a := send(record("mine")); a.Status != StatusOK {
		t.Fatalf("an append: %v", a.Status)
	}
	if a := send(record("mine")); a.Status != StatusOK || len(out.records()) != 0 {
		t.Errorf("the same again: %v", a.Status)
	}
	other := send(record("yours"))
	if uncompared {
		if other.Status != StatusOK {
			t.Errorf("the rule is off, and the answer %v", other.Status)
		}
		return
	}
	if other.Status != StatusConflict {
		t.Errorf("other bytes: %v", other.Status)
	}
	w, err := NewWriter(WriterConfig{Log: testLog, Epoch: 1, Start: 1,
		Ensemble: Ensemble{{Node: "a", Incarnation: 5}, {Node: "b", Incarnation: 6}}, Qw: 1,
		Settings: Settings{Window: 8, SegmentBytes: MinSegmentBytes}}, 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.Append(0, []byte("yours")); err != nil {
		t.Fatal(err)
	}
	if w.HandleAck(1, &other); w.Err() == nil || w.Committed() != 0 {
		t.Errorf("a writer whose record is another's: %v", w.Err())
	}
}
