package test

import (
	"bytes"
	"fmt"
	"os/exec"
	"testing"

	"github.com/btrlog/btrlog/bindings/internal/rig"
)

// fillMixed creates the log "mixed", in which every byte of a record is its LSN. Each fourth record
// makes a cursor's buffer grow, and the others share that buffer. It returns "LSN:size" for each.
func (n nodes) fillMixed(t *testing.T) string {
	var batches [][][]byte
	var all []byte
	for lsn := 1; lsn <= 16; lsn++ {
		size := 30_000 + lsn
		if lsn%4 == 1 {
			size = 100_000 << (lsn / 4)
		}
		batches = append(batches, [][]byte{bytes.Repeat([]byte{byte(lsn)}, size)})
		all = fmt.Appendf(all, "%d:%d\n", lsn, size)
	}
	n.fill(t, "mixed", batches)
	return string(bytes.TrimSpace(all))
}

// java runs a class in a heap that is quickly filled.
func java(class string, args ...string) *exec.Cmd {
	options := []string{"--enable-native-access=ALL-UNNAMED", "-Xmx16m", "-XX:+UseSerialGC",
		"-cp", rig.Built("programs") + ":" + rig.Built("programs/btrlog.jar"), class}
	return rig.Command("jdk/bin/java", append(options, args...)...)
}

// Each program denies its cursor the memory for a record, checks that the call fails, and repeats
// it. C and C++ copy no record, so only the growth of the buffer can fail there.
func TestAFailedCopySkipsNoRecord(t *testing.T) {
	n := startNodes(t, nil)
	want := n.fillMixed(t)
	for name, cmd := range map[string]*exec.Cmd{
		"cpp":          rig.Command("short_of_memory", n.list),
		"python":       rig.Command("short_of_memory.py", n.list, "cursor"),
		"python-async": rig.Command("short_of_memory.py", n.list, "async-cursor"),
		"rust":         rig.Command("guest-rust", n.list, "cursor"),
		"java":         java("FullHeap", n.list, "cursor"),
	} {
		t.Run(name, func(t *testing.T) { equal(t, run(t, cmd), want) })
	}
}

func TestAMishapFailsOnlyItsOwnFuture(t *testing.T) {
	n := startNodes(t, nil)
	n.fillMixed(t)
	for name, cmd := range map[string]*exec.Cmd{
		"python": rig.Command("short_of_memory.py", n.list, "futures"),
		"rust":   rig.Command("guest-rust", n.list, "waker"),
		"java":   java("FullHeap", n.list, "futures"),
	} {
		t.Run(name, func(t *testing.T) { equal(t, run(t, cmd), "") })
	}
}

func TestNothingIsLeftWhenAllIsClosed(t *testing.T) {
	n := startNodes(t, nil)
	for name, cmd := range map[string]*exec.Cmd{
		"rust": rig.Command("guest-rust", n.list, "leftovers"),
		"java": java("Redeploy", n.list),
	} {
		t.Run(name, func(t *testing.T) { equal(t, run(t, cmd), "") })
	}
}
