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

// andJava adds a class for each JDK, in a heap that is quickly filled.
func andJava(commands map[string]*exec.Cmd, args ...string) map[string]*exec.Cmd {
	for _, language := range javas {
		commands[language] = rig.Java(language, append([]string{"-Xmx16m", "-XX:+UseSerialGC"}, args...)...)
	}
	return commands
}

// Each program denies its cursor the memory for a record, checks that the call fails, and repeats
// it. C and C++ copy no record, so only the growth of the buffer can fail there.
func TestAFailedCopySkipsNoRecord(t *testing.T) {
	n := startNodes(t, nil)
	want := n.fillMixed(t)
	for name, cmd := range andJava(map[string]*exec.Cmd{
		"cpp":          rig.Command("short_of_memory", n.list),
		"python":       rig.Command("short_of_memory.py", n.list, "cursor"),
		"python-async": rig.Command("short_of_memory.py", n.list, "async-cursor"),
		"rust":         rig.Command("guest-rust", n.list, "cursor"),
	}, "FullHeap", n.list, "cursor") {
		t.Run(name, func(t *testing.T) { equal(t, run(t, cmd), want) })
	}
}

func TestAMishapFailsOnlyItsOwnFuture(t *testing.T) {
	n := startNodes(t, nil)
	n.fillMixed(t)
	for name, cmd := range andJava(map[string]*exec.Cmd{
		"python": rig.Command("short_of_memory.py", n.list, "futures"),
		"rust":   rig.Command("guest-rust", n.list, "waker"),
	}, "FullHeap", n.list, "futures") {
		t.Run(name, func(t *testing.T) { equal(t, run(t, cmd), "") })
	}
}

func TestNothingIsLeftWhenAllIsClosed(t *testing.T) {
	n := startNodes(t, nil)
	for name, cmd := range andJava(map[string]*exec.Cmd{
		"rust": rig.Command("guest-rust", n.list, "leftovers"),
	}, "Redeploy", n.list) {
		t.Run(name, func(t *testing.T) { equal(t, run(t, cmd), "") })
	}
}
