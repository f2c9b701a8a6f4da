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
	// In a minute, three nodes are scraped 12 times, and the mirror stores 12 reports.
	for name, c := range map[string]struct {
		workload Workload
		want     Requests
	}{
		"busy databases": {mirrored(10_000, 10, "postgres"), Requests{Puts: 12, Gets: 2400 + 12, Lists: 2 + 12}},
		"busy mounts":    {mirrored(10_000, 10, "mount"), Requests{Puts: 12, Gets: 2400 + 12, Lists: 2400 + 2 + 12}},
		"few commits":    {mirrored(1, 10, "unmarked"), Requests{Puts: 12, Gets: 60 + 12, Lists: 180 + 2 + 12}},
		"idle logs":      {mirrored(1, 10_000, "sqlite"), Requests{Puts: 12, Gets: 60 + 12, Lists: 20 + 12}},
	} {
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
