package table

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore/localdir"
	"github.com/btrlog/btrlog/own/owntest"
)

// RunEngine runs all tools on a program that is ready for [owntest.RunEngine]. It sets the
// functions of p. The path btrlog is that of the command.
func RunEngine(t *testing.T, btrlog string, p Program, setUp func(*testing.T) func(owntest.Host) owntest.Engine) {
	runVariants(t, AsProcess(btrlog), p.Kind, func(t *testing.T) Program {
		row, newEngine := p, setUp(t)
		row.Fill = func(t *testing.T, h owntest.Host) { fill(t, newEngine(h)) }
		row.Read = func(t *testing.T, h owntest.Host) []string { return read(t, newEngine(h)) }
		return row
	})
}

func fill(t *testing.T, e owntest.Engine) {
	defer e.Kill()
	cluster.Must(t, e.Start(cluster.Patient(t)))
	for i := range Entries {
		if i == len(Early) {
			cluster.Must(t, e.Checkpoint(cluster.Patient(t)))
		}
		cluster.Must(t, e.Add(cluster.Patient(t), i+1))
	}
}

// read allows no second start, because no tool has lost anything that the program could refuse.
func read(t *testing.T, e owntest.Engine) (found []string) {
	defer e.Kill()
	cluster.Must(t, e.Start(cluster.Patient(t)))
	numbers, err := e.Entries(cluster.Patient(t))
	cluster.Must(t, err)
	slices.Sort(numbers)
	for _, number := range numbers {
		found = append(found, fmt.Sprint("entry-", number))
	}
	return found
}

// AsProcess runs the command from a file, on stores in directories.
func AsProcess(program string) Command {
	run := func(ctx context.Context, store, line string) (int, string) {
		cmd := exec.CommandContext(ctx, program, append(strings.Fields(line), "--store", store)...)
		if !strings.Contains(line, "--timeout") {
			cmd.Args = append(cmd.Args, "--timeout", "1m")
		}
		cmd.Env = []string{} // so that it finds no settings of the user
		cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
		cmd.WaitDelay = wait.Patience
		output, err := cmd.CombinedOutput()
		if cmd.ProcessState == nil {
			return -1, err.Error()
		}
		return cmd.ProcessState.ExitCode(), string(output)
	}
	return Command{Run: run, Store: inDirectory}
}

func inDirectory(c *cluster.Cluster) string {
	dir := c.T.TempDir()
	store, err := localdir.Open(dir, localdir.Options{})
	cluster.Must(c.T, err)
	c.Store.Store, c.NodeStore.Store = store, store
	return "file://" + dir
}
