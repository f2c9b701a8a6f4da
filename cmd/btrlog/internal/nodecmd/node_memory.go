package nodecmd

import (
	"context"
	"math"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// programMemory is the resident memory of the binary itself, which the Go runtime does not count.
const programMemory = 56 << 20

// limitMemory keeps the Go memory limit in line with the expected memory use until ctx ends.
// Without a limit, --gc-percent would let garbage grow to twice the memory budget. GOMEMLIMIT
// overrides this function.
func limitMemory(ctx context.Context, expected func() int64) {
	if os.Getenv("GOMEMLIMIT") != "" {
		return
	}
	defer debug.SetMemoryLimit(math.MaxInt64)
	tick := time.NewTicker(10 * time.Second)
	defer tick.Stop()
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	for {
		// A limit below the live heap would make the garbage collector run constantly.
		metrics.Read(live)
		used := int64(live[0].Value.Uint64())
		debug.SetMemoryLimit(max(expected()-programMemory, used+used/2))
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}
