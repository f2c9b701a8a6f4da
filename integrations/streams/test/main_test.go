// These tests use real nodes, in this process or as processes. ".ci/checks run streams" installs
// their tools.
package test

import (
	"errors"
	"flag"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/lab/rig/process"
)

var (
	seed       = flag.Uint64("seed", 1, "the first seed")
	seeds      = flag.Uint64("seeds", 4, "runs of a group in this process")
	together   = flag.Int("together", 1, "how many of those seeds run at once")
	duration   = flag.Duration("duration", 15*time.Second, "of a group's run with processes")
	kills      = flag.Int("kills", 15, "of the exporter, for each format")
	rustFilter = flag.String("rust-filter", "", "the compiled example in Rust")
)

func TestMain(m *testing.M) {
	defer build.Cleanup()
	m.Run()
}

// must returns a function that ends the test on an error.
func must[T any](value T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		cluster.Must(t, err)
		return value
	}
}

func equal[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("got %+v, want %+v", got, want)
	}
}

// sameLines compares two long texts, and shows only their first difference.
func sameLines(t *testing.T, what, got, want string) {
	t.Helper()
	if got == want {
		return
	}
	gotLines := append(strings.SplitAfter(got, "\n"), "(the end)")
	wantLines := append(strings.SplitAfter(want, "\n"), "(the end)")
	i := 0
	for i < min(len(gotLines), len(wantLines))-1 && gotLines[i] == wantLines[i] {
		i++
	}
	t.Fatalf("%s: line %d is %q, want %q", what, i+1, gotLines[i], wantLines[i])
}

func fails(t *testing.T, err, kind error, mentions ...string) {
	t.Helper()
	for _, part := range append(mentions, "") {
		if err == nil || kind != nil && !errors.Is(err, kind) || !strings.Contains(err.Error(), part) {
			t.Fatalf("got %v, want an error of the kind %v that mentions %q", err, kind, part)
		}
	}
}

// add commits records with a writer of its own, which makes them a segment.
func add(t *testing.T, client *btrlog.Client, log string, records ...string) {
	t.Helper()
	ctx := cluster.Patient(t)
	if _, err := client.Info(ctx, log); errors.Is(err, btrlog.ErrNotFound) {
		must(client.Create(ctx, log, btrlog.LogOptions{}))(t)
	}
	w := must(client.OpenWriter(ctx, log, btrlog.WriterOptions{}))(t)
	for _, r := range records {
		must(w.Append(ctx, []byte(r)))(t)
	}
	cluster.Must(t, w.Close(ctx))
}

type nodes struct{ *process.Group }

func startNodes(t *testing.T) nodes {
	t.Parallel()
	g := &process.Group{Program: must(build.Program(build.NoClouds))(t), Dir: t.TempDir(),
		Flags: []string{"--pack-every", "100ms", "--segment-file", "20MiB"}}
	g.MustStart(t, 3)
	return nodes{g}
}

func (n nodes) command(line string) *exec.Cmd {
	cmd := exec.Command(n.Program, strings.Fields(line)...)
	cmd.Dir = n.Dir
	cmd.Env = process.Environ("BTRLOG_NODES="+strings.Join(n.Addresses(), ","), "BTRLOG_TIMEOUT=1m")
	return cmd
}

func (n nodes) client(t *testing.T) *btrlog.Client {
	client := must(btrlog.Connect(cluster.Patient(t),
		btrlog.Config{StoreURL: n.StoreURL(), Timeout: time.Minute, Logger: cluster.Logger(t)}))(t)
	t.Cleanup(func() { cluster.Must(t, client.Close()) })
	return client
}

func run(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	p := process.MustStart(t, cmd)
	cluster.Must(t, p.Wait())
	return strings.TrimSpace(p.Stdout())
}
