package protocol

import "testing"

// If a move stops between its install and its activation, the new members know only their promise.
func TestNewcomerIsFencedUntilItIsActivated(t *testing.T) {
	const log = LogID(1)
	s := NewShard(7, Rules{})
	if _, fenced := s.Fenced(log); fenced {
		t.Error("an unknown log is fenced")
	}
	s.Step(1, 1, &Open{Log: log, Epoch: 2, Nonce: 1, Req: 1}, &Out{})
	if activated, fenced := s.Fenced(log); !fenced || activated != 0 {
		t.Errorf("after a promise: activated %d, fenced %v", activated, fenced)
	}
}
