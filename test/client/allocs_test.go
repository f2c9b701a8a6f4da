package client_test

import (
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/client/encrypt"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

// TestSteadyStateAllocates counts the allocations of Append and Sync in two ways. The first count
// uses the allocation profile and covers only the client's code, so it is reliable under load and
// with the race detector. The second count covers the whole process, including three nodes, minus
// its idle allocations. The race detector makes the second count meaningless, because it slows
// appends and empties pools at random.
func TestSteadyStateAllocates(t *testing.T) {
	t.Run("plain", func(t *testing.T) { steadyStateAllocates(t, 128) })
	t.Run("on a stream", func(t *testing.T) {
		steadyStateAllocates(t, 2000, func(cfg *btrlog.Config) { cfg.MaxDatagramBytes = 1400 })
	})
	keys := func(cfg *btrlog.Config) { // without a file, whose reloads allocate once a second
		var err error
		cfg.Keys, err = btrlog.ParseKeyRing(encrypt.NewKeys(time.Now()).Text())
		cluster.Must(t, err)
	}
	t.Run("encrypted", func(t *testing.T) { steadyStateAllocates(t, 128, keys) })
}

func steadyStateAllocates(t *testing.T, size int, options ...func(*btrlog.Config)) {
	c := cluster.NewForLargeRecords(t) // each new file allocates, so small files would count as appends
	client := c.Client(options...)
	c.Create(client, "orders", btrlog.LogOptions{Window: 64, FlushAge: -1})
	w := c.Writer(client, "orders")
	rec := make([]byte, size)
	one := func() {
		lsn, err := w.Append(t.Context(), rec)
		if err == nil {
			err = w.Sync(t.Context(), lsn)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	for range 1200 { // fills the window's ring, whose buffers are then used again
		one()
	}
	n := 2000
	limit := int64(n / 100)
	if raceDetector { // slow, so that the clock's share is larger
		n, limit = 500, 50
	}
	if !raceDetector {
		best := uint64(1 << 62)
		// Periodic work comes in bursts, which the idle count may miss. What an append allocates is
		// in every round.
		for round := 0; round < 8 && best > uint64(n); round++ {
			begun := time.Now()
			appending := mallocsDuring(func() {
				for range n {
					one()
				}
			})
			took := time.Since(begun)
			// what timers, heartbeats and the garbage collector do meanwhile
			idle := mallocsDuring(func() { <-time.After(took) })
			best = min(best, appending-min(appending, idle))
		}
		t.Logf("%.3f allocations per append and sync, three nodes included", float64(best)/float64(n))
		if best > uint64(n) {
			t.Errorf("%d allocations for %d appends and syncs", best, n)
		}
	}

	rate := runtime.MemProfileRate
	runtime.MemProfileRate = 1
	defer func() { runtime.MemProfileRate = rate }()
	total, stacks := int64(n), []string{}
	for tries := 0; tries < 4 && total > limit; tries++ { // on a slow machine buffers grow yet, for what is sent again
		before := clientAllocations(t)
		for range n {
			one()
		}
		total, stacks = 0, nil
		for stack, count := range clientAllocations(t) {
			if count -= before[stack]; count > 0 {
				total += count
				stacks = append(stacks, stack)
			}
		}
	}
	t.Logf("%.3f allocations per append and sync in the client", float64(total)/float64(n))
	if total > limit {
		t.Errorf("the client allocates %d times for %d appends and syncs, in\n%s", total, n, strings.Join(stacks, "\n"))
	}
}

// mallocsDuring counts the allocations of this process while f runs.
func mallocsDuring(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return after.Mallocs - before.Mallocs
}

// clientAllocations counts the objects that the code of package btrlog has had allocated, by stack.
func clientAllocations(t *testing.T) map[string]int64 {
	t.Helper()
	for range 2 {
		runtime.GC() // the profile is of the last cycle that is complete
	}
	records := make([]runtime.MemProfileRecord, 1<<16)
	n, ok := runtime.MemProfile(records, true)
	if !ok {
		t.Fatalf("the profile has %d stacks", n)
	}
	out := map[string]int64{}
	for i := range records[:n] {
		var stack strings.Builder
		ours := false
		frames := runtime.CallersFrames(records[i].Stack())
		for more := true; more; {
			var f runtime.Frame
			f, more = frames.Next()
			ours = ours || strings.HasPrefix(f.Function, "github.com/btrlog/btrlog.")
			stack.WriteString(" < " + f.Function)
		}
		if ours {
			out[stack.String()] += records[i].AllocObjects
		}
	}
	return out
}
