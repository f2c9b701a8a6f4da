package main_test

import (
	"fmt"
	"os"
	"strconv"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// Each pause of the garbage collector waits for all threads, and on a busy host one of a lower
// priority may not run for seconds.
func TestAllThreadsOfANodeHaveOnePriority(t *testing.T) {
	t.Parallel()
	store := storeURL(t)
	p, address := nodeProcess(t, "n1", t.TempDir(), store, "--buffered", "--pack-every", "1s")
	good(t, "", "log", "create", "a", "--n", "1", "--flush-age", "100ms", "--nodes", address)
	good(t, "x\n", "log", "append", "a", "--nodes", address)
	wait.For(t, "the record to be archived", func() bool {
		return archivedOf(t, run(t, "", "archive", "ls", "--json", "--store", store, "a"), 0).beginsWith(1)
	})

	want, err := syscall.Getpriority(syscall.PRIO_PROCESS, p.Pid)
	noError(t, err)
	threads, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", p.Pid))
	noError(t, err)
	for _, thread := range threads {
		id, _ := strconv.Atoi(thread.Name())
		if got, err := syscall.Getpriority(syscall.PRIO_PROCESS, id); err == nil && got != want {
			t.Errorf("thread %d runs at nice %d, and the process at %d", id, 20-got, 20-want)
		}
	}
}
