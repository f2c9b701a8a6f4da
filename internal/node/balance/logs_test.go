package balance

import (
	"slices"
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
)

// The description of some shards' logs must agree with the owners, also for logs that have changed
// shards or lie in a shard that takes no new ones.
func TestLogsOfAgreesWithTheOwners(t *testing.T) {
	const active, all = 3, 4
	stored := map[protocol.LogID]int{}
	for log := protocol.LogID(1); log <= 100; log++ {
		stored[log] = int(log) % all
	}
	var owners Owners
	owners.Init(active, stored)
	for _, shards := range [][]int{{0}, {1, 2}, {3}} {
		for _, extra := range []protocol.LogID{0, 7, 8, 150} {
			logs := owners.LogsOf(shards, extra)
			for log := protocol.LogID(1); log <= 200; log++ {
				want := slices.Contains(shards, owners.Of(log)) || log == extra
				if got := logs.Has(log); got != want {
					t.Fatalf("the logs of shards %v and log %d: log %d of shard %d is among them: %v, want %v",
						shards, extra, log, owners.Of(log), got, want)
				}
			}
		}
	}
}
