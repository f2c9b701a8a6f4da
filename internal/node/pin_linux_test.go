package node

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// pinned counts the threads of this process that may run on one processor only, by the kernel's own
// words. Without leader the first thread of the process is left out: the runtime cannot end it, and
// puts it aside instead.
func pinned(t *testing.T, leader bool) map[string]int {
	t.Helper()
	tasks, err := filepath.Glob("/proc/self/task/*/status")
	if err != nil || len(tasks) == 0 {
		t.Fatalf("%d threads, %v", len(tasks), err)
	}
	out := map[string]int{}
	for _, task := range tasks {
		if !leader && strings.HasPrefix(task, fmt.Sprintf("/proc/self/task/%d/", os.Getpid())) {
			continue
		}
		text, _ := os.ReadFile(task) // a thread may have ended
		for line := range strings.Lines(string(text)) {
			if list, ok := strings.CutPrefix(line, "Cpus_allowed_list:"); ok {
				if list = strings.TrimSpace(list); !strings.ContainsAny(list, ",-") {
					out[list]++
				}
			}
		}
	}
	return out
}

// The threads of shards are where PinCPUs says, and nothing else of the process is; they end with
// the node.
func TestPinnedThreads(t *testing.T) {
	before, others := pinned(t, true), pinned(t, false)
	cfg := testConfig(t, "a", newStore())
	cfg.Shards, cfg.PinCPUs = 3, []int{0, 0}
	n := startNode(t, cfg)
	c, w := dial(t, n), newWriter(3)
	c.begin(w) // a shard serves; the others have begun before the node did
	if now := pinned(t, true); now["0"] != before["0"]+cfg.Shards {
		t.Errorf("threads on one processor: %v, before %v; want %d more on processor 0", now, before, cfg.Shards)
	}
	if l, _ := logAt(n, w.log); l.Promised != 1 { // the cursor of a logWalk must stay on the pinned thread
		t.Errorf("the status of a pinned shard shows %+v", l)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	for end := time.Now().Add(waitFor); fmt.Sprint(pinned(t, false)) != fmt.Sprint(others); {
		if time.Now().After(end) {
			t.Fatalf("threads on one processor after the node's end: %v, before it %v", pinned(t, false), others)
		}
	}
	cfg = testConfig(t, "b", newStore())
	cfg.PinCPUs = []int{maxCPUs - 1}
	if n, err := Start(t.Context(), cfg); err == nil {
		err = n.Wait(t.Context())
		t.Logf("%v", err)
		if err == nil {
			t.Error("a node serves on a processor that is not there")
		}
	}
}

// A shard that spins takes what comes without a wait in the kernel, as the node's own counters say.
func TestShardSpins(t *testing.T) {
	const n = 300
	// A busy machine may stall the client beyond the spin, or the shard until the next append is
	// there. So each half needs only one round in which it does neither.
	awaitRound := func(spin time.Duration, what string, enough func(sleeps uint64) bool) {
		cfg := testConfig(t, "a", newStore())
		cfg.Spin = spin
		nd := startNode(t, cfg)
		c, w := dial(t, nd), newWriter(3)
		c.begin(w)
		wait.For(t, what, func() bool {
			before := nd.threads[0].socket.Stats().Sleeps
			for range n {
				c.call(w.append(1, 100))
			}
			return enough(nd.threads[0].socket.Stats().Sleeps - before)
		})
	}
	awaitRound(maxSpin, "few waits in the kernel with spinning", func(sleeps uint64) bool { return sleeps <= n/4 })
	awaitRound(0, "many waits in the kernel without it", func(sleeps uint64) bool { return sleeps >= n/4 })
}

// A thread that cannot be pinned must still close its socket and its inbox.
func TestThreadFinishesIfPinFails(t *testing.T) {
	cfg := testConfig(t, "a", newStore())
	cfg.Shards, cfg.PinCPUs = 1, []int{maxCPUs - 1}
	n := startNode(t, cfg)
	select {
	case <-n.Failed():
	case <-time.After(waitFor):
		t.Fatal("the node runs on a CPU that does not exist")
	}
	if n.threads[0].vitals.alive.Load() {
		t.Error("the thread has returned but still counts as alive")
	}
}
