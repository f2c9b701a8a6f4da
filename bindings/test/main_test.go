// These tests run the library and its bindings against nodes that are processes. "make
// test-bindings" builds the programs first.
package test

import (
	"flag"
	"os/exec"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

var (
	rounds = flag.Int("rounds", 4, "hosts that each engine loses")
	seed   = flag.Uint64("seed", 1, "decides when they are lost")
)

func TestMain(m *testing.M) {
	defer build.Cleanup()
	m.Run()
}

type nodes struct {
	*process.Group
	list string
}

func startNodes(t *testing.T, configure func(int, *process.Node)) nodes {
	t.Parallel()
	return startGroup(t, configure)
}

// startGroup is for a test's second cluster.
func startGroup(t *testing.T, configure func(int, *process.Node)) nodes {
	program, err := build.Program(build.Small)
	cluster.Must(t, err)
	g := &process.Group{Program: program, Dir: t.TempDir(), Configure: configure}
	// Trims wait for the archive, and a node fills its files with zeros when it starts.
	g.Flags = []string{"--pack-every", "200ms", "--segment-file", "20MiB"}
	g.MustStart(t, 3)
	return nodes{g, strings.Join(g.Addresses(), ",")}
}

// command prepares btrlog to reach the cluster through its nodes.
func (n nodes) command(args ...string) *exec.Cmd {
	cmd := exec.Command(n.Program, args...)
	cmd.Env = process.Environ("BTRLOG_NODES=" + n.list)
	return cmd
}

func (n nodes) btrlog(t *testing.T, args ...string) string {
	t.Helper()
	return run(t, n.command(args...))
}

func (n nodes) wantTrimmed(t *testing.T, log string) {
	t.Helper()
	if first := n.info(t, log).TrimBefore; first <= 1 {
		t.Fatalf("want log %s to have been trimmed, but it still begins at LSN %d", log, first)
	}
}

// run returns the output of a command that must succeed.
func run(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	p := process.MustStart(t, cmd)
	if err := p.WaitWithin(3 * wait.Patience); err != nil {
		t.Fatalf("%v: %v", cmd, err)
	}
	return strings.TrimSpace(p.Output())
}

// refused runs a command that must fail for a reason.
func refused(t *testing.T, reason string, cmd *exec.Cmd) {
	t.Helper()
	if p := process.MustStart(t, cmd); p.Wait() == nil || !strings.Contains(p.Output(), reason) {
		t.Fatalf("%v: want a failure that mentions %q, got exit code %d", cmd, reason, p.ExitCode())
	}
}

func shell(dir, script string, env ...string) *exec.Cmd {
	cmd := exec.Command("bash", "-euo", "pipefail", "-c", script)
	cmd.Dir = dir
	cmd.Env = process.Environ(env...)
	return cmd
}

func equal[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("got %+v, want %+v", got, want)
	}
}

// checksums describes the files of a directory that match a pattern.
func checksums(t *testing.T, dir, pattern string) string { return run(t, shell(dir, "cksum "+pattern)) }
