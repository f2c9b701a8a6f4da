//go:build unix

package bucket

import (
	"log/slog"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// Site is three node processes on a Bucket.
type Site struct {
	*Bucket
	*process.Group
	t *testing.T
}

// NewSite starts a site that ends with the test. If configure is not nil, it may change each node
// before its first start.
func NewSite(t *testing.T, configure func(b *Bucket, i int, n *process.Node)) *Site {
	t.Helper()
	s := &Site{Bucket: New(t), t: t}
	s.Group = &process.Group{Program: *program, Dir: t.TempDir(), Store: s.URL(""),
		Flags: []string{"--segment-file", "20MiB"}}
	if s.Program == "" {
		path, err := build.Binary(build.Options{Tags: build.Full})
		if err != nil {
			t.Fatal(err)
		}
		s.Program = path
	}
	s.Configure = func(i int, n *process.Node) {
		n.Env = Env
		if configure != nil {
			configure(s.Bucket, i, n)
		}
	}
	s.MustStart(t, 3)
	return s
}

// NodesFlag returns the value for the flag --nodes.
func (s *Site) NodesFlag() string { return strings.Join(s.Addresses(), ",") }

// Command prepares btrlog to run against the site's nodes, in the site's directory.
func (s *Site) Command(args ...string) *exec.Cmd {
	cmd := exec.Command(s.Program, args...)
	cmd.Dir = s.Dir
	cmd.Env = append(process.Environ("BTRLOG_NODES="+s.NodesFlag()), Env...)
	return cmd
}

// Client connects through the nodes, until the test ends.
func (s *Site) Client() *btrlog.Client {
	s.t.Helper()
	client, err := btrlog.Connect(s.t.Context(),
		btrlog.Config{Nodes: s.Addresses(), Timeout: wait.Patience, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { _ = client.Close() }) // the nodes may be gone already
	return client
}

// Launch starts btrlog for the rest of the test.
func (s *Site) Launch(args ...string) *process.Process {
	s.t.Helper()
	return process.MustStart(s.t, s.Command(args...))
}

// Try runs btrlog to its end, with the given standard input. The caller checks the exit code.
func (s *Site) Try(input string, args ...string) *process.Process {
	s.t.Helper()
	cmd := s.Command(args...)
	cmd.Stdin = strings.NewReader(input)
	p, err := process.Start(cmd)
	if err != nil {
		s.t.Fatal(err)
	}
	defer p.Kill()
	err = p.Wait()
	if !p.Exited() {
		s.t.Fatal(err)
	}
	return p
}

// Run runs btrlog, which must succeed, and returns its standard output.
func (s *Site) Run(input string, args ...string) string {
	s.t.Helper()
	p := s.Try(input, args...)
	if p.ExitCode() != 0 {
		s.t.Fatalf("btrlog %s exited with code %d:\n%s", strings.Join(args, " "), p.ExitCode(), p.Tail())
	}
	return p.Stdout()
}

// Until is like wait.Until, for a check that starts a program. It checks only once a second, or the
// checks of parallel tests would starve the programs that they wait for.
func (s *Site) Until(check func() (missing string)) {
	s.t.Helper()
	pace := time.NewTicker(time.Second)
	defer pace.Stop()
	wait.Until(s.t, wait.Patience, func() string {
		missing := check()
		if missing != "" {
			<-pace.C
		}
		return missing
	})
}

// AwaitStatus waits until 'cluster status' says the text.
func (s *Site) AwaitStatus(text string) {
	s.t.Helper()
	s.Until(func() string {
		if said := s.Try("", "cluster", "status").Output(); !strings.Contains(said, text) {
			return "the status lacks \"" + text + "\":\n" + said
		}
		return ""
	})
}

// AwaitHealth waits until 'cluster status --check' passes.
func (s *Site) AwaitHealth() {
	s.t.Helper()
	s.Until(func() string {
		if p := s.Try("", "cluster", "status", "--check"); p.ExitCode() != 0 {
			return "the cluster is not healthy:\n" + p.Output()
		}
		return ""
	})
}
