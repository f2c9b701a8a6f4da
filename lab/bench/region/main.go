// Command region measures 'btrlog mirror' on the rig of lab/drills/region: the lag, the pause in a
// switch, catching up, the source's latency, and idle logs. "make bench WHAT=region" runs it. It
// needs root.
package main

import (
	"flag"
	"time"

	"github.com/btrlog/btrlog/lab/drills/region"
)

var (
	outage   = flag.Duration("outage", 10*time.Minute, "catchup: how long the link is cut")
	bulkRate = flag.Int("bulk", 2<<20, "catchup: bytes per second that one more writer appends during the outage")
	idleLogs = flag.Int("logs", 10_000, "idle: the larger number of logs; the smaller is a tenth")
)

func main() {
	region.Main([]region.Part{
		{Name: "lag", Run: measureLag},
		{Name: "appends", Run: measureAppends},
		{Name: "catchup", Run: measureCatchUp},
		{Name: "idle", Run: measureIdleLogs},
	})
}
