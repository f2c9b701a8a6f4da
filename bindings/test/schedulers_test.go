package test

import (
	"os/exec"
	"slices"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// fill creates a log, and commits the batches.
func (n nodes) fill(t *testing.T, log string, batches [][][]byte) {
	ctx := cluster.Patient(t)
	client := n.client(t)
	_, err := client.Create(ctx, log, btrlog.LogOptions{})
	cluster.Must(t, err)
	w, err := client.OpenWriter(ctx, log, btrlog.WriterOptions{})
	cluster.Must(t, err)
	for _, batch := range batches {
		_, _, err = w.AppendBatch(ctx, batch)
		cluster.Must(t, err)
	}
	cluster.Must(t, w.Close(ctx))
}

// withGreenThreads runs a program in the Python that has gevent and eventlet.
func withGreenThreads(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(rig.Built("tools/bin/python"), append([]string{rig.Built("programs/" + program)}, args...)...)
	cmd.Env = process.Environ()
	return cmd
}

// Each program counts how many calls pass while a task that ticks gets no turn. A slow machine
// only lowers that number.
func TestOtherTasksKeepRunning(t *testing.T) {
	n := startNodes(t, nil)
	thousand := slices.Repeat([][]byte{[]byte("record")}, 1000)
	n.fill(t, "million", slices.Repeat([][][]byte{thousand}, 1000))
	for name, cmd := range map[string]*exec.Cmd{
		"asyncio":  rig.Command("turns_asyncio.py", n.list),
		"gevent":   withGreenThreads("turns_green.py", n.list, "gevent"),
		"eventlet": withGreenThreads("turns_green.py", n.list, "eventlet"),
		"tokio":    rig.Command("guest-rust", n.list, "turns"),
	} {
		t.Run(name, func(t *testing.T) { equal(t, run(t, cmd), "") })
	}
}
