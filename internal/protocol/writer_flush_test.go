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
