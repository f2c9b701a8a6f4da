package read

import (
	"testing"
	"time"
)

// An old result could hide a trim, or report a refusal that no longer holds.
func TestOldRefreshIsNotUsed(t *testing.T) {
	r := Reader{unseen: &refresh{}}
	ended := time.Now()
	if r.unseenAt(ended.Add(time.Hour)) == nil {
		t.Error("a refresh that still runs is dropped")
	}
	r.unseen.ended = ended
	if r.unseenAt(ended.Add(storePatience)) == nil || r.unseenAt(ended.Add(time.Hour)) != nil {
		t.Error("a refresh that has ended must count at first, and not an hour later")
	}
}
