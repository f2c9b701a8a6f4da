package conn

import (
	"math"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/network/wire"
)

// No report of one node makes a query end before a second node confirms it (LY2).
func TestOneReportDecidesNoSilence(t *testing.T) {
	for _, c := range []struct{ lie, truth time.Duration }{
		{0, time.Minute}, {math.MinInt64, time.Minute}, {math.MaxInt64, 0},
	} {
		tally := silenceTally{nodes: 3, qw: 2}
		tally.add(silenceReply{Silence: wire.Silence{For: c.lie}})
		if tally.add(silenceReply{Silence: wire.Silence{For: c.truth}}); tally.agreed() {
			t.Errorf("the reports %v and %v agree", c.lie, c.truth)
		}
		if tally.add(silenceReply{Silence: wire.Silence{For: c.truth}}); tally.result().Duration != c.truth {
			t.Errorf("with the false report %v, the silence is %v, want %v", c.lie, tally.result().Duration, c.truth)
		}
	}
}
