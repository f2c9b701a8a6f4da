package nodecmd

import (
	"os"
	"runtime"
)

// raiseMaxProcs increases GOMAXPROCS by the given number, unless the environment sets it.
//
// While a shard sleeps in the kernel, the Go runtime lends its P (scheduler slot) to other work.
// Archiving, for example, can compute for tens of milliseconds. If all Ps are busy when the shard
// wakes, the shard must wait. The runtime preempts only after 10 ms. With spare Ps, only the kernel
// decides which thread runs, and it favours threads that have slept. An unused P costs nothing.
func raiseMaxProcs(more int) {
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + more)
	}
}

// spareProcs is the number of extra Ps for background work: archiving two segments, metadata,
// metrics and garbage collection.
const spareProcs = 3
