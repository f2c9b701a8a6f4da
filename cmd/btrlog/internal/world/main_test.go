package world_test

import (
	"os"
	"runtime"
	"runtime/debug"
	"testing"

	"github.com/btrlog/btrlog/internal/base/slowlock"
	"github.com/btrlog/btrlog/lab/rig/planted"
)

// TestMain builds the tests again if they lack the world's tags, so that a plain 'go test' works.
// Only that build has the planted faults.
func TestMain(m *testing.M) {
	if !slowlock.LetsTimePass {
		os.Exit(planted.RunTestsWith(allFaults))
	}

	// With one thread, runs are cheaper and repeat better. To use more cores, run more processes.
	runtime.GOMAXPROCS(1)
	debug.SetGCPercent(400)
	m.Run()
}
