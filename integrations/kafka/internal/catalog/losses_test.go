package catalog

import (
	"testing"
	"time"
)

func TestAJumpDiffersFromOneThatWasLost(t *testing.T) {
	now := time.Date(2027, time.January, 1, 0, 0, 0, 0, time.UTC)
	kept := Roster{}.jumped(1, now)
	lost := kept.jumped(2, now.Add(time.Hour))
	if next := kept.jumped(2, now.Add(2*time.Hour)); next.Sessions == lost.Sessions {
		t.Errorf("session %d, and so its producer ids, are given out twice", next.Sessions)
	}
}
