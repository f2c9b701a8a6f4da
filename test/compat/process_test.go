package compat

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// shell runs programs in a directory of its own, without the user's settings.
type shell struct {
	t   *testing.T
	dir string
	env []string // a later entry overrides an earlier one
}

func newShell(t *testing.T) *shell {
	// The name is short, because a directory with a socket must be.
	dir, err := os.MkdirTemp("", "compat")
	check(t, err)
	t.Cleanup(func() { check(t, os.RemoveAll(dir)) })
	env := []string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir, "BTRLOG_CONFIG=/dev/null", process.AcceptUnsafe}
	return &shell{t: t, dir: dir, env: env}
}

func (s *shell) path(name string) string { return filepath.Join(s.dir, name) }

func (s *shell) command(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = s.dir
	cmd.Env = s.env
	cmd.WaitDelay = time.Second
	return cmd
}

// result is what a program left behind.
type result struct {
	code           int
	stdout, stderr string
}

// try runs a program with the given input. Its arguments are the words of line.
func (s *shell) try(input, program, line string) result {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), wait.Patience)
	defer cancel()
	var stdout, stderr strings.Builder
	cmd := s.command(ctx, program, strings.Fields(line)...)
	cmd.Stdin = strings.NewReader(input)
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr
	err := cmd.Run()
	if cmd.ProcessState == nil || ctx.Err() != nil {
		s.t.Fatalf("%s %s: %v\n%s", program, line, err, &stderr)
	}
	return result{cmd.ProcessState.ExitCode(), stdout.String(), stderr.String()}
}

// feed is like try, but the program must succeed. It returns the standard output.
func (s *shell) feed(input, program, line string) string {
	s.t.Helper()
	r := s.try(input, program, line)
	if r.code != 0 {
		s.t.Fatalf("%s %s: exit code %d\n%s%.1000s", program, line, r.code, r.stderr, r.stdout)
	}
	return r.stdout
}

// run is like feed, without input.
func (s *shell) run(program, line string) string {
	s.t.Helper()
	return s.feed("", program, line)
}

// prints checks a program's output byte for byte.
func (s *shell) prints(want, program, line string) {
	s.t.Helper()
	got := s.run(program, line)
	if got == want {
		return
	}
	at := 0
	for at < min(len(got), len(want)) && got[at] == want[at] {
		at++
	}
	s.t.Error(violation.Errorf("%s %s prints %d bytes, want %d; at byte %d it has %.60q, want %.60q",
		program, line, len(got), len(want), at, got[at:], want[at:]))
}

// daemon is a program that runs in the background until it is stopped, or until the test ends.
type daemon struct {
	*process.Process
	t     *testing.T
	input io.WriteCloser
}

func (s *shell) start(program, line string) *daemon {
	s.t.Helper()
	cmd := s.command(context.Background(), program, strings.Fields(line)...)
	input, err := cmd.StdinPipe()
	check(s.t, err)
	return &daemon{process.MustStart(s.t, cmd), s.t, input}
}

func (d *daemon) send(input string) {
	d.t.Helper()
	_, err := io.WriteString(d.input, input)
	check(d.t, err)
}

func (d *daemon) firstLine() string {
	d.t.Helper()
	line, err := d.FirstLine(d.t.Context())
	check(d.t, err)
	return line
}

// stop sends a signal and returns the exit code.
func (d *daemon) stop(signal syscall.Signal) int {
	d.t.Helper()
	if err := d.End(signal); errors.Is(err, process.ErrStuck) {
		d.t.Fatal(err)
	}
	return d.ExitCode()
}

// cluster is three nodes on loopback. Its shell's commands connect to them.
type cluster struct {
	*shell
	nodes *process.Group
}

func newCluster(t *testing.T) *cluster {
	c := &cluster{shell: newShell(t)}
	c.env = append(c.env, "BTRLOG_TIMEOUT=60s")
	return c
}

// tryUp starts the nodes n1 to n3 with a tree's command. In flags, NODE stands for a node's name.
func (c *cluster) tryUp(tr *tree, flags string) error {
	c.t.Helper()
	c.nodes = &process.Group{Program: tr.btrlog, Dir: c.dir, Configure: func(i int, n *process.Node) {
		line := fmt.Sprintf("--json --zone z%d --shards %d --segment-file 20MiB --pack-every 1s %s", i+1, 1+i/2, flags)
		n.Listen = "127.0.0.1:0"
		n.Flags = strings.Fields(strings.ReplaceAll(line, "NODE", n.ID))
		n.Prepare = func(cmd *exec.Cmd) {
			cmd.Dir = c.dir
			cmd.Env = c.env
		}
	}}
	c.nodes.CloseAfter(c.t)
	if err := c.nodes.Start(c.t.Context(), 3); err != nil {
		return fmt.Errorf("a node of %s does not start: %w", tr.name, err)
	}
	c.env = append(c.env, "BTRLOG_NODES="+strings.Join(c.nodes.Addresses(), ","))
	return nil
}

func (c *cluster) up(tr *tree, flags string) {
	c.t.Helper()
	check(c.t, c.tryUp(tr, flags))
}

// down stops the nodes. After SIGTERM they must exit with code 0.
func (c *cluster) down(signal syscall.Signal) {
	c.t.Helper()
	for _, n := range c.nodes.Nodes {
		if err := n.End(signal); signal == syscall.SIGTERM && err != nil {
			c.t.Fatalf("%s: %v after SIGTERM", n.Cmd, err)
		}
	}
}

// upgrade kills the nodes and starts those of this checkout in their place.
func (c *cluster) upgrade(flags string) {
	c.t.Helper()
	c.down(syscall.SIGKILL)
	c.up(head, flags)
}
