package protocol

import (
	"slices"
	"testing"
)

// Flush joins all waiting records into one send. The watermark then waits longer for the next
// append, unless the writer is closing.
func TestFlush(t *testing.T) {
	w, err := NewWriter(WriterConfig{Log: 1, Epoch: 1, Start: 1, Ensemble: Ensemble{{Node: "a", Incarnation: 1}}, Qw: 1,
		Settings: Settings{Window: 64, SegmentBytes: MinSegmentBytes}}, 0)
	if err != nil {
		t.Fatal(err)
	}
	const now = Millisecond
	for range 10 {
		if _, err := w.Append(now, []byte("record")); err != nil {
			t.Fatal(err)
		}
	}
	w.Flush(now)
	if got, want := w.TakeSends(nil), []Send{{Kind: SendAppend, From: 1, To: 10}}; !slices.Equal(got, want) {
		t.Fatalf("sends %+v, want %+v", got, want)
	}
	w.HandleAck(now, &Ack{Log: 1, Epoch: 1, Incarnation: 1, First: 1, Last: 10})
	if got := w.NextTick(); got != now+sharedPushDelay {
		t.Errorf("the watermark is due at %d, want %d", got, now+sharedPushDelay)
	}
	w.Finish()
	if got := w.NextTick(); got != now+pushDelay {
		t.Errorf("a closing writer's watermark is due at %d, want %d", got, now+pushDelay)
	}
}

func TestATurnLeavesInOneMessage(t *testing.T) {
	w, err := NewWriter(WriterConfig{Log: 1, Epoch: 1, Start: 1, Ensemble: Ensemble{{Node: "a", Incarnation: 1}}, Qw: 1,
		Settings: Settings{Window: 64, SegmentBytes: MaxSegmentBytes}}, 0)
	if err != nil {
		t.Fatal(err)
	}
	const now = Millisecond
	turn := func() {
		w.Gather(now, 128<<10)
		for range 10 {
			if _, err := w.Append(now, make([]byte, 2048)); err != nil {
				t.Fatal(err)
			}
		}
		if w.HasSends() {
			t.Fatalf("sends %+v before the end of the turn", w.TakeSends(nil))
		}
	}
	expect := func(from, to LSN) {
		t.Helper()
		if got, want := w.TakeSends(nil), []Send{{Kind: SendAppend, From: from, To: to}}; !slices.Equal(got, want) {
			t.Fatalf("sends %+v, want %+v", got, want)
		}
		w.HandleAck(now, &Ack{Log: 1, Epoch: 1, Incarnation: 1, First: from, Last: to, CLSN: from - 1})
	}
	turn()
	w.SetBurst(now, false)
	w.ExpectAppend()
	expect(1, 10)
	if kept, _ := w.Retained(); kept != 0 || w.NextTick() != now+awaitedPushDelay {
		t.Errorf("a log that waits for its turn keeps %d records, and wakes at %d", kept, w.NextTick())
	}

	turn() // the caller stops in the middle of it
	w.HandleAck(now, &Ack{Log: 1, Epoch: 1, Incarnation: 1, Kind: AckWatermark, CLSN: 10})
	if got := w.NextTick(); got != now+gatherFor {
		t.Fatalf("the next tick is at %d, want %d", got, now+gatherFor)
	}
	w.Tick(now + gatherFor)
	expect(11, 20)
}
