package main_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// The tests run the real binary, built once.
var (
	program string
	scratch string
)

const patience = wait.Patience

func TestMain(m *testing.M) { os.Exit(testMain(m)) }

func testMain(m *testing.M) int {
	var err error
	if scratch, err = os.MkdirTemp("", "btrlog-cli-"); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(scratch)
	defer build.Cleanup()
	if program, err = build.Binary(build.Options{Tags: build.Full}); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	code := m.Run()
	if shared.server != nil {
		if res := shared.server.end(syscall.SIGTERM); res.code != 0 {
			fmt.Fprintf(os.Stderr, "the shared cluster ended with code %d: %s\n", res.code, res.err)
			return 1
		}
	}
	return code
}

// result of a finished command. code is −1 if a signal ended it.
type result struct {
	code     int
	signal   syscall.Signal
	out, err string
}

// command prepares a run of the binary in an environment without settings of ours. It does not
// outlive the test.
func command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env, cmd.Dir = process.Environ(), scratch
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

func resultOf(cmd *exec.Cmd, err error, out, errs string) result {
	res := result{out: out, err: errs}
	var exit *exec.ExitError
	switch {
	case err == nil:
	case errors.As(err, &exit):
		res.code = exit.ExitCode()
		if ws := exit.Sys().(syscall.WaitStatus); ws.Signaled() {
			res.signal = ws.Signal()
		}
	default:
		res.code, res.err = -2, err.Error()
	}
	return res
}

// run runs the binary to its end.
func run(t *testing.T, stdin string, args ...string) result {
	t.Helper()
	return runEnv(t, nil, stdin, args...)
}

func runEnv(t *testing.T, env []string, stdin string, args ...string) result {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	cmd := command(ctx, args...)
	cmd.Env = append(cmd.Env, env...)
	cmd.Stdin = strings.NewReader(stdin)
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	err := cmd.Run()
	if ctx.Err() != nil {
		t.Fatalf("btrlog %s did not end within %v; stdout %q, stderr %q",
			strings.Join(args, " "), patience, clip(out.String()), errs.String())
	}
	return resultOf(cmd, err, out.String(), errs.String())
}

// good demands success and silence on standard error, and returns the output.
func good(t *testing.T, stdin string, args ...string) string {
	t.Helper()
	res := run(t, stdin, args...)
	if res.code != 0 || res.err != "" {
		t.Fatalf("btrlog %s: code %d, stderr %q, stdout %q", strings.Join(args, " "), res.code, res.err, clip(res.out))
	}
	return res.out
}

// bad demands failure with a code and one line on standard error that has all the parts.
func bad(t *testing.T, res result, code int, parts ...string) {
	t.Helper()
	if res.code != code {
		t.Errorf("code %d, want %d; stderr %q", res.code, code, res.err)
	}
	if !strings.HasPrefix(res.err, "btrlog: ") || strings.Count(res.err, "\n") != 1 ||
		!strings.HasSuffix(res.err, "\n") {
		t.Errorf("standard error is not one line of btrlog: %q", res.err)
	}
	for _, p := range parts {
		if !strings.Contains(res.err, p) {
			t.Errorf("standard error lacks %q: %q", p, res.err)
		}
	}
}

// timesOut runs a command that must fail at its --timeout, and checks the result as bad does. On a
// busy machine, the time may be up before the command has learned the expected reason. The command
// is then repeated with twice the time. In the parts, $TIMEOUT stands for the timeout.
func timesOut(t *testing.T, limit time.Duration, stdin string, args []string, parts ...string) result {
	t.Helper()
	for ; ; limit *= 2 {
		start := time.Now()
		res := run(t, stdin, append(slices.Clone(args), "--timeout", limit.String())...)
		if took := time.Since(start); took > limit+time.Minute {
			t.Errorf("%v took %v with a --timeout of %v", args, took, limit)
		}
		want, complete := make([]string, len(parts)), true
		for i, part := range parts {
			want[i] = strings.ReplaceAll(part, "$TIMEOUT", limit.String())
			complete = complete && strings.Contains(res.err, want[i])
		}
		if complete || res.code != 1 || limit > 10*time.Second || t.Failed() {
			bad(t, res, 1, want...)
			return res
		}
		t.Logf("repeating a command that had %v: %s", limit, res.err)
	}
}

func clip(s string) string {
	if len(s) > 300 {
		return s[:300] + "…"
	}
	return s
}

// background is a command that runs beside the test.
type background struct{ *process.Process }

// mustStart starts cmd for the rest of the test.
func mustStart(t *testing.T, cmd *exec.Cmd) *background {
	t.Helper()
	return &background{process.MustStart(t, cmd)}
}

func (p *background) name() string { return strings.Join(p.Cmd.Args[1:], " ") }

// wait waits for the end.
func (p *background) wait() result {
	err := p.Wait()
	if errors.Is(err, process.ErrStuck) {
		return result{code: -3, out: p.Stdout(), err: fmt.Sprintf("%v; stderr %q", err, p.Stderr())}
	}
	return resultOf(p.Cmd, err, p.Stdout(), p.Stderr())
}

func (p *background) end(sig syscall.Signal) result {
	p.Signal(sig)
	return p.wait()
}

func (p *background) firstLine() (string, error) { return p.FirstLine(context.Background()) }

// mustServe starts a node of the program for the rest of the test, and waits until it serves.
func mustServe(t *testing.T, n *process.Node) *background {
	t.Helper()
	n.Program, n.Prepare = program, func(cmd *exec.Cmd) { cmd.Dir = scratch }
	n.MustStart(t)
	if !strings.HasPrefix(n.Stdout(), "node "+n.ID+" ready at ") {
		t.Fatalf("node %s begins its output with %q", n.ID, n.Stdout())
	}
	return &background{n.Process}
}

// cluster is a running 'btrlog dev'.
type cluster struct {
	*background
	Addresses []string
	Store     string
	Dir       string
	Nodes     []struct {
		Node, Address, Incarnation, Durability string
		FileSystem                             string `json:"file_system"`
	}
}

func (c *cluster) nodes() string { return strings.Join(c.Addresses, ",") }

func devCommand(dir string, args ...string) *exec.Cmd {
	return command(context.Background(), append([]string{
		"dev", "--dir", dir, "--listen", "127.0.0.1:0", "--segment-file", "32MiB", "--json"}, args...)...)
}

// clusterOf waits until 'btrlog dev' serves.
func clusterOf(p *background) (*cluster, error) {
	line, err := p.firstLine()
	if err != nil {
		return nil, err
	}
	c := &cluster{background: p}
	if err := json.Unmarshal([]byte(line), c); err != nil {
		return nil, fmt.Errorf("%q: %w", line, err)
	}
	return c, nil
}

func mustCluster(t *testing.T, dir string, args ...string) *cluster {
	t.Helper()
	c, err := clusterOf(mustStart(t, devCommand(dir, args...)))
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// shared is a cluster for all tests that stop nothing.
var shared struct {
	once   sync.Once
	server *cluster
	err    error
}

func sharedNodes(t *testing.T) string {
	t.Helper()
	shared.once.Do(func() {
		var p *process.Process
		if p, shared.err = process.Start(devCommand(filepath.Join(scratch, "shared"))); shared.err == nil {
			shared.server, shared.err = clusterOf(&background{p})
		}
	})
	if shared.err != nil {
		t.Fatal(shared.err)
	}
	return shared.server.nodes()
}

// onShared are the arguments of 'btrlog log' on the shared cluster.
func onShared(t *testing.T, args ...string) []string {
	t.Helper()
	return append([]string{"log", "--nodes", sharedNodes(t)}, args...)
}

// newLog makes a log on the shared cluster, named after the test.
func newLog(t *testing.T) string {
	t.Helper()
	name := strings.ReplaceAll(t.Name(), "/", "-")
	good(t, "", onShared(t, "create", name)...)
	deleteAfter(t, name)
	return name
}

// deleteAfter deletes a log of the shared cluster when the test ends, so that the test can be
// repeated.
func deleteAfter(t *testing.T, name string) {
	t.Cleanup(func() { good(t, "", onShared(t, "delete", "--yes", name)...) })
}
