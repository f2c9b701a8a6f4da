package write

import (
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
)

// A receiver may read the clock, lose the processor, and then send or commit a later append.
func TestTraceStagesNeverRunBackwards(t *testing.T) {
	tr := tracer{every: 1}
	tr.begin(1, 1, 1, 1, 20, 0)
	tr.send(1, 1, 10)
	tr.ack(&protocol.Ack{Kind: protocol.AckAppend, Status: protocol.StatusOK, Epoch: 1, First: 1, Last: 1}, 1, 40)
	tr.commit(1, 30)
	x := tr.ring.All()[0]
	if got := [4]protocol.Time{x.begun, x.sent, x.at[0], x.committed}; got != [4]protocol.Time{20, 20, 40, 40} {
		t.Errorf("the stages are at %v", got)
	}
}
