package compat

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// patience limits every wait. It is meant for a hang, not for a busy machine.
const patience = 3 * time.Minute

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
	return &shell{t: t, dir: dir, env: []string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir, "BTRLOG_CONFIG=/dev/null"}}
}

func (s *shell) path(name string) string { return filepath.Join(s.dir, name) }

func (s *shell) command(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir, cmd.Env, cmd.WaitDelay = s.dir, s.env, time.Second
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
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var stdout, stderr strings.Builder
	cmd := s.command(ctx, program, strings.Fields(line)...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(input), &stdout, &stderr
	if err := cmd.Run(); cmd.ProcessState == nil || ctx.Err() != nil {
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
	s.t.Errorf("%s %s prints %d bytes, want %d; at byte %d it has %.60q, want %.60q",
		program, line, len(got), len(want), at, got[at:], want[at:])
}

// await waits for a condition.
func (s *shell) await(what string, holds func() bool) {
	s.t.Helper()
	poll := time.NewTicker(50 * time.Millisecond)
	defer poll.Stop()
	for deadline := time.After(patience); !holds(); {
		select {
		case <-poll.C:
		case <-deadline:
			s.t.Fatalf("not within %v: %s", patience, what)
		}
	}
}

// daemon is a program that runs in the background until it is stopped, or until the test ends.
type daemon struct {
	s              *shell
	cmd            *exec.Cmd
	input          io.Writer
	stdout, stderr string // files
	ended          chan struct{}
}

func (s *shell) start(program, line string) *daemon {
	s.t.Helper()
	d := &daemon{s: s, ended: make(chan struct{})}
	d.cmd = s.command(context.Background(), program, strings.Fields(line)...)
	stdout, err := os.CreateTemp(s.dir, "stdout")
	check(s.t, err)
	stderr, err := os.CreateTemp(s.dir, "stderr")
	check(s.t, err)
	d.cmd.Stdout, d.cmd.Stderr, d.stdout, d.stderr = stdout, stderr, stdout.Name(), stderr.Name()
	d.input, err = d.cmd.StdinPipe()
	check(s.t, err)
	check(s.t, d.cmd.Start())
	check(s.t, stdout.Close())
	check(s.t, stderr.Close())
	go func() {
		_ = d.cmd.Wait() // those who care read ProcessState
		close(d.ended)
	}()
	s.t.Cleanup(func() {
		d.stop(syscall.SIGKILL)
		if said := readFile(s.t, d.stderr); s.t.Failed() && said != "" {
			s.t.Logf("%s %s:\n%s", program, line, said[max(0, len(said)-600):])
		}
	})
	return d
}

func (d *daemon) send(input string) {
	d.s.t.Helper()
	_, err := io.WriteString(d.input, input)
	check(d.s.t, err)
}

func (d *daemon) gone() bool {
	select {
	case <-d.ended:
		return true
	default:
		return false
	}
}

// firstLine waits for the daemon's first line. It returns false if the daemon ends without one.
func (d *daemon) firstLine() (line string, ok bool) {
	d.s.t.Helper()
	d.s.await("the first line of "+d.cmd.String(), func() bool {
		gone := d.gone()
		line, _, ok = strings.Cut(readFile(d.s.t, d.stdout), "\n")
		return ok || gone
	})
	return line, ok
}

// stop sends a signal and returns the exit code.
func (d *daemon) stop(signal syscall.Signal) int {
	d.s.t.Helper()
	_ = d.cmd.Process.Signal(signal) // it may have ended already
	d.s.await("the end of "+d.cmd.String(), d.gone)
	return d.cmd.ProcessState.ExitCode()
}

// cluster is three nodes on loopback. Its shell's commands connect to them.
type cluster struct {
	*shell
	nodes     []*daemon
	addresses []string
}

func newCluster(t *testing.T) *cluster {
	c := &cluster{shell: newShell(t)}
	c.env = append(c.env, "BTRLOG_TIMEOUT=60s")
	return c
}

// tryUp starts the nodes n1 to n3 with a tree's command. In flags, NODE stands for a node's name.
func (c *cluster) tryUp(tr *tree, flags string) error {
	c.t.Helper()
	c.nodes, c.addresses = nil, nil
	for i := 1; i <= 3; i++ {
		line := fmt.Sprintf("node --json --id NODE --dir NODE --zone z%d --shards %d --listen 127.0.0.1:0 "+
			"--store file://%s --segment-file 20MiB --pack-every 1s %s", i, 1+i/3, c.path("store"), flags)
		d := c.start(tr.btrlog, strings.ReplaceAll(line, "NODE", fmt.Sprint("n", i)))
		c.nodes = append(c.nodes, d)
		first, ok := d.firstLine()
		if !ok {
			return fmt.Errorf("node n%d of %s does not start: %s", i, tr.name, readFile(c.t, d.stderr))
		}
		var ready struct{ Address string }
		check(c.t, json.Unmarshal([]byte(first), &ready))
		c.addresses = append(c.addresses, ready.Address)
	}
	c.env = append(c.env, "BTRLOG_NODES="+strings.Join(c.addresses, ","))
	return nil
}

func (c *cluster) up(tr *tree, flags string) {
	c.t.Helper()
	check(c.t, c.tryUp(tr, flags))
}

// down stops the nodes. After SIGTERM they must exit with code 0.
func (c *cluster) down(signal syscall.Signal) {
	c.t.Helper()
	for _, d := range c.nodes {
		if code := d.stop(signal); signal == syscall.SIGTERM && code != 0 {
			c.t.Fatalf("%s: exit code %d after SIGTERM", d.cmd, code)
		}
	}
}

// upgrade kills the nodes and starts those of this checkout in their place.
func (c *cluster) upgrade(flags string) {
	c.t.Helper()
	c.down(syscall.SIGKILL)
	c.up(head, flags)
}
