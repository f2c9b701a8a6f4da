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

// The nodes have restarted one by one, and the second is the last to reply.
func TestAnOpenWaitsForTheReportThatDecides(t *testing.T) {
	const ms = time.Millisecond
	tally := silenceTally{nodes: 3, qw: 2}
	tally.add(silenceReply{Silence: wire.Silence{For: 700 * ms}})
	tally.add(silenceReply{Silence: wire.Silence{For: 455 * ms}})
	for need, want := range map[time.Duration]bool{0: true, 455 * ms: true, 500 * ms: false, 701 * ms: true} {
		if tally.decides(need) != want {
			t.Errorf("for a need of %v, two reports decide: %v, want %v", need, !want, want)
		}
	}
	tally.add(silenceReply{Silence: wire.Silence{For: 600 * ms}})
	if got := tally.result().Duration; !tally.decides(500*ms) || got != 600*ms {
		t.Errorf("with all reports, the silence is %v, want 600ms", got)
	}
}
