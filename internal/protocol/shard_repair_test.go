package protocol

import "testing"

// The pause between repair requests grows to its limit and stays there.
func TestRepairPauseStaysAtItsLimit(t *testing.T) {
	var m repairState
	want := repairPause
	for attempt := range 200 {
		if m.wait(0); m.next != want {
			t.Fatalf("attempt %d: pause %d, want %d", attempt, m.next, want)
		}
		want = min(2*want, maxRepairPause)
	}
	if m.idle(0); m.next != idleRepairPause {
		t.Errorf("idle pause %d, want %d", m.next, idleRepairPause)
	}
}
