package nodecmd

import (
	"context"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"testing"
)

// The runtime's limit follows what a node may take, but is never below what is in use: it would
// collect garbage all the time. GOMEMLIMIT goes before it.
func TestMemoryLimit(t *testing.T) {
	t.Setenv("GOMEMLIMIT", "") // and it is put back
	os.Unsetenv("GOMEMLIMIT")
	limit := func(expected int64) (set int64) {
		ctx, cancel := context.WithCancel(t.Context())
		asked := make(chan struct{}, 1)
		done := make(chan struct{})
		go func() {
			defer close(done)
			limitMemory(ctx, func() int64 { asked <- struct{}{}; return expected })
		}()
		<-asked
		for set = math.MaxInt64; set == math.MaxInt64; set = debug.SetMemoryLimit(-1) {
		}
		cancel()
		<-done
		if left := debug.SetMemoryLimit(-1); left != math.MaxInt64 {
			t.Errorf("a limit of %d is left", left)
		}
		return set
	}
	if got := limit(8 << 30); got != 8<<30-programMemory {
		t.Errorf("limit %d", got)
	}
	inUse := make([]byte, 1<<20)
	defer runtime.KeepAlive(inUse)
	runtime.GC() // only a collection measures the live heap
	if got := limit(programMemory + 1); got < 1<<20 {
		t.Errorf("limit %d, which is less than what is in use", got)
	}
	t.Setenv("GOMEMLIMIT", "1GiB")
	limitMemory(t.Context(), func() int64 { t.Error("the environment was not heeded"); return 0 })
}
