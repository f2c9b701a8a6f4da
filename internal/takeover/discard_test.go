package takeover

import (
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
)

func TestADiscardRecordsEachNewLSNOnce(t *testing.T) {
	const last = 10
	recorded := protocol.LostRanges{{From: 2, To: 3}, {From: 5, To: 5}, {From: 8, To: 9}}
	for from := protocol.LSN(1); from <= last; from++ {
		for to := from; to <= last; to++ {
			parts := notYetLost(protocol.Lost{From: from, To: to}, recorded)
			for lsn := protocol.LSN(1); lsn <= last+1; lsn++ {
				_, isOld := recorded.At(lsn)
				_, isNew := parts.At(lsn)
				if isNew != (from <= lsn && lsn <= to && !isOld) {
					t.Errorf("a discard of LSNs %d to %d adds %v, which is wrong about %d", from, to, parts, lsn)
				}
			}
		}
	}
}
