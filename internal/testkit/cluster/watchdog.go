package cluster

import (
	"fmt"
	"os"
	"regexp"
	"runtime"
	"runtime/metrics"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

const (
	// stuckAfter is how long the process may stay idle on the real clock. A world that runs never
	// is, however busy the machine.
	stuckAfter = 2 * time.Second
	maxHeap    = 4 << 30
	// maxAllocated bounds the work of one simulated second, in a way that a busy machine cannot
	// change.
	maxAllocated = 16 << 30
)

// InBubble is like synctest.Test, but ends the process if the run stands still, spins or grows
// without end, because nothing else can end a bubble. It then prints what describe returns.
func InBubble(t *testing.T, describe func() string, run func(*testing.T)) {
	t.Helper()
	var seconds atomic.Int64 // on the simulated clock
	ended := make(chan struct{})
	defer close(ended)
	go watch(&seconds, ended, describe)

	synctest.Test(t, func(t *testing.T) {
		go func() {
			for {
				select {
				case <-time.After(time.Second):
					seconds.Add(1)
				case <-t.Context().Done():
					return
				}
			}
		}()
		run(t)
	})
}

// watch runs on the real clock.
func watch(seconds *atomic.Int64, ended <-chan struct{}, describe func() string) {
	const noise = 4096 // what the watchdog allocates itself
	before, _ := heapBytes()
	second, atSecond := seconds.Load(), before
	for {
		select {
		case <-ended:
			return
		case <-time.After(stuckAfter):
		}

		allocated, live := heapBytes()
		if now := seconds.Load(); now != second {
			second = now
			atSecond = allocated
		}
		switch {
		case live > maxHeap:
			abort("the run grows without end", describe())
		case allocated-atSecond > maxAllocated:
			abort("the clock stands still, because a loop never waits", describe())
		case allocated < before+noise && !anyRuns():
			abort("the clock stands still, because a goroutine waits for a real socket, which needs hostnet, "+
				"or for a sync.Mutex, which must be a slowlock.Mutex", describe())
		}
		before = allocated
	}
}

func heapBytes() (allocated, live uint64) {
	samples := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}, {Name: "/gc/heap/live:bytes"}}
	metrics.Read(samples)
	return samples[0].Value.Uint64(), samples[1].Value.Uint64()
}

func stacks() []string {
	all := make([]byte, 16<<20)
	return strings.Split(string(all[:runtime.Stack(all, true)]), "\n\n")
}

// isActive reports whether a goroutine of a bubble keeps that bubble's clock from going on.
func isActive(stack string) bool {
	head, _, _ := strings.Cut(stack, "\n")
	return strings.Contains(head, "synctest bubble") && !strings.Contains(head, "durable")
}

// anyRuns tells a world that gets no CPU from one that wants none.
func anyRuns() bool {
	waits := regexp.MustCompile(`^goroutine \d+ \[(sync\.(RW)?Mutex|IO wait)`)
	runs := func(stack string) bool { return isActive(stack) && !waits.MatchString(stack) }
	return slices.ContainsFunc(stacks(), runs)
}

func abort(why, description string) {
	fmt.Fprintln(os.Stderr, description)
	for _, stack := range stacks() {
		if isActive(stack) {
			fmt.Fprintf(os.Stderr, "%s\n\n", stack)
		}
	}
	panic(why)
}
