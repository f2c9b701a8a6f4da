package protocol

import (
	"slices"
	"testing"
)

func TestOnlyAWriterInAHurryLeavesItsCommitsUnannounced(t *testing.T) {
	w, err := NewWriter(WriterConfig{Log: 1, Epoch: 1, Start: 1, Ensemble: Ensemble{{Node: "a", Incarnation: 1}}, Qw: 1,
		Settings: Settings{Window: 64, SegmentBytes: MinSegmentBytes}}, 0)
	if err != nil {
		t.Fatal(err)
	}
	var now Time
	announced := func() bool {
		return slices.ContainsFunc(w.TakeSends(nil), func(s Send) bool { return s.Kind == SendWatermark })
	}
	commit := func(pause Time) bool {
		now += pause
		x, err := w.Append(now, []byte("record"))
		if err != nil {
			t.Fatal(err)
		}
		w.TakeSends(nil)
		now += Millisecond / 2
		w.HandleAck(now, &Ack{Log: 1, Epoch: 1, Incarnation: 1, First: x, Last: x, Followed: true})
		w.TellFollowers(now)
		return announced()
	}

	for i := range 3 * hurriedCommits {
		if !commit(2 * hurriedGap) {
			t.Fatalf("commit %d of a paced writer is not announced", i)
		}
	}
	for i := range 3 * hurriedCommits {
		if got, want := commit(0), i < hurriedCommits-1; got != want {
			t.Fatalf("commit %d in a row is announced: %v", i, got)
		}
	}
	last := w.NextTick()
	w.Tick(last)
	if last > now+pushDelay || !announced() {
		t.Errorf("the last commit is not announced after %d ns", last-now)
	}
	if !commit(pushDelay) {
		t.Error("the first commit after a pause is not announced")
	}
}
