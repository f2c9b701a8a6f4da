package benchcmd

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/client/write"
	"github.com/btrlog/btrlog/lab/loadgen"
)

func TestSplit(t *testing.T) {
	const us = time.Microsecond
	for name, c := range map[string]struct {
		commit, small, direct, shard, host time.Duration
		want                               split
	}{
		"far nodes":        {2300, 0, 2050, 2300, 2200, split{2050, 250, 0, 0, causeNetwork}},
		"slow disks":       {2300, 0, 50, 300, 200, split{50, 2250, 0, 0, causeDisk}},
		"busy disks":       {3200, 0, 3000, 1200, 200, split{200, 3000, 0, 0, causeDisk}},
		"only UDP is slow": {2300, 0, 2050, 250, 200, split{2050, 250, 0, 0, causeNetwork}},
		"and a busy host":  {5850, 0, 3990, 2690, 1580, split{3990, 1860, 0, 0, causeNetwork}},
		"large records":    {9000, 300, 50, 300, 200, split{50, 250, 8700, 0, causeSize}},
		"noise":            {2000, 2100, 2050, 2300, 2200, split{2000, 0, 0, 0, causeNetwork}},
	} {
		trip := write.RoundTrips{Direct: c.direct * us, Shard: c.shard * us, Host: c.host * us}
		s := loneSamples{commits: []time.Duration{c.commit * us}, trips: slices.Repeat([]write.RoundTrips{trip}, turns)}
		if c.small > 0 {
			s.small = []time.Duration{c.small * us}
		}
		if got := *s.split(); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

func TestTheReportSaysWhatItDoesNotKnow(t *testing.T) {
	unanswered := loneSamples{commits: []time.Duration{time.Millisecond}}
	r := report{
		Seconds: 1,
		Lone:    &loneCommit{Quantiles: loadgen.QuantilesOf(unanswered.commits), Split: unanswered.split()},
		Load:    &underLoad{Rate: 1000, Offered: 1000, InTime: 400},
	}
	var out strings.Builder
	if err := r.print(&out, false); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"It is unknown how much", "did not keep up", "only 400 of 1000"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is missing in:\n%s", want, &out)
		}
	}
}

// On a busy host, most probes wait for a CPU, and may take as long as a commit that writes.
func TestWaitsAreNotCalledNetwork(t *testing.T) {
	const us = time.Microsecond
	for name, c := range map[string]struct {
		commit, direct time.Duration // the medians; at best, they are 350 and 100
		want           split
	}{
		"as slow as a commit":  {472, 465, split{Network: 100, Disk: 250, Cause: causeDisk}},
		"slower than a commit": {472, 900, split{Network: 100, Disk: 250, Cause: causeDisk}},
		"mostly waiting":       {2000, 1900, split{Network: 100, Disk: 250, Cause: causeWaiting}},
		"an uneven disk":       {2000, 110, split{Network: 100, Disk: 1890, Cause: causeDisk}},
	} {
		usual := write.RoundTrips{Direct: c.direct * us, Shard: 2 * c.direct * us, Host: 2 * c.direct * us}
		best := write.RoundTrips{Direct: 100 * us, Shard: 200 * us, Host: 200 * us}
		s := loneSamples{
			commits: []time.Duration{350 * us, c.commit * us, c.commit * us},
			trips:   append(slices.Repeat([]write.RoundTrips{usual}, turns), best),
		}
		if got := *s.split(); got.Network != c.want.Network || got.Disk != c.want.Disk || got.Cause != c.want.Cause {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

func TestTheNodesNeedNotBeQuickInTheSameProbe(t *testing.T) {
	const us = time.Microsecond
	trip := write.RoundTrips{Direct: 300 * us, Shard: 600 * us, Host: 600 * us, Best: 30 * us}
	s := loneSamples{commits: []time.Duration{400 * us}, trips: slices.Repeat([]write.RoundTrips{trip}, turns)}
	if got, want := *s.split(), (split{Network: 30, Disk: 370, Cause: causeDisk}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
