package coordinator

import (
	"testing"

	"github.com/btrlog/btrlog/integrations/kafka/internal/txn"
)

func TestACompactedPartitionExcusesOnlyMissingRecords(t *testing.T) {
	written, compacted := txn.Place{Topic: [16]byte{1}}, txn.Place{Topic: [16]byte{2}}
	shard := txn.Place{}
	for name, c := range map[string]struct {
		commit    txn.Decision
		isRevoked bool
	}{
		"a record is missing":     {txn.Decision{Serial: 1, Commit: 5, Records: 3}, false},
		"the offsets are missing": {txn.Decision{Serial: 1, Commit: 5, Records: 2, Shards: 1}, true},
	} {
		ev := evidence{surveys: map[txn.Place]txn.Survey{
			written:   {Traces: []txn.Trace{{Decision: c.commit, Records: 2}}},
			compacted: {Folded: 9},
			shard:     {},
		}}
		v := ev.judge()
		if len(v.damages) != 1 || v.damages[0].isRevoked != c.isRevoked || v.damages[0].isUncertain == c.isRevoked {
			t.Errorf("%s: the verdict has the damages %+v", name, v.damages)
		}
	}
}
