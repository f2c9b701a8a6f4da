package archiver

import (
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Between two failed tries, a full shard must not ration away the reserve that takeovers need.
func TestStoreDoesNotWorkBetweenFailedTries(t *testing.T) {
	p := &Planner{cfg: Config{Grace: 100 * protocol.Millisecond, FirstPause: 1000 * protocol.Millisecond}}
	p.health.ended(1, &Report{Outcome: Unreachable})
	if p.Works(1 + p.cfg.FirstPause) {
		t.Error("the store counts as working before the next try")
	}
	p.health.ended(2, &Report{Outcome: Done, Key: Key{Label: 1, First: 1}})
	if !p.Works(2) {
		t.Error("the store counts as failing after a write")
	}
}
