package cost

import (
	"math"
	"testing"
	"time"
)

func mirrored(rate, logs float64, kind string) Workload {
	return Workload{Rate: rate, Size: 992, Logs: logs, N: 3, Zones: 1, PerIO: 4, Segment: 16 << 20, Use: 0.5,
		Instance: "c6id.xlarge", Exclusive: true, Retain: time.Hour,
		Mirror: &Mirror{Interval: 250 * time.Millisecond, Kind: kind, Transfer: 0.02}}
}

func TestAMirrorsRequestsFollowTheLogsThatAreWritten(t *testing.T) {
	// Each sum has the rounds, the passes and the search for logs, in that order.
	for name, c := range map[string]struct {
		workload Workload
		want     Requests
	}{
		"databases":   {mirrored(1000, 10, "postgres"), Requests{Gets: 2400 + 30, Lists: 60 + 2}},
		"mounts":      {mirrored(1000, 10, "mount"), Requests{Gets: 2400 + 30, Lists: 2400 + 60 + 2}},
		"few commits": {mirrored(1, 10, "unmarked"), Requests{Gets: 60 + 30, Lists: 180 + 100 + 2}},
		"idle logs":   {mirrored(1, 10_000, "sqlite"), Requests{Gets: 60 + 180, Lists: 240 + 20}},
	} {
		// In a minute, the mirror stores 12 reports, and three nodes are scraped 12 times. Each of
		// those takes two reads.
		c.want.Puts += 12
		c.want.Gets += 2*12 + 2*12
		c.want.Lists += 12
		got := c.workload.mirrorRequests().times(60)
		if math.Abs(got.Puts-c.want.Puts)+math.Abs(got.Gets-c.want.Gets)+math.Abs(got.Lists-c.want.Lists) > 1e-6 {
			t.Errorf("%s: %+v in a minute, want %+v", name, got, c.want)
		}
	}
}

func TestAMirrorAddsAClusterTheTransferAndItsRequests(t *testing.T) {
	p, _ := Default()
	w := mirrored(1000, 10, "postgres")
	with := Estimate(p, w)[0]
	month := p.Hours * 3600
	requests := w.mirrorRequests().times(month).Price(p.Objects)
	transfer := month / 1000 * 0.02 // a GB takes 1,000 seconds
	w.Mirror = nil
	want := 2*Estimate(p, w)[0].Month + transfer + requests
	if math.Abs(with.Month-want) > 1e-6 || math.Abs(with.PerMillion-want/month*1000) > 1e-6 {
		t.Errorf("%v a month and %v a million appends, want %v a month", with.Month, with.PerMillion, want)
	}
}
