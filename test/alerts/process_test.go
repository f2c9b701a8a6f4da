//go:build alerts && linux

package alerttest

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

const (
	root = "../.."
	// patience bounds every wait. It is what a failure costs, not what a slow machine needs.
	patience = 6 * time.Minute
)

// until polls check until it returns "". Any other result says what is still missing.
func until(t *testing.T, check func() string) {
	t.Helper()
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for limit := time.Now().Add(patience); ; <-tick.C {
		missing := check()
		if missing == "" {
			return
		}
		if time.Now().After(limit) {
			t.Fatalf("after %v: %s", patience, missing)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, path string) []byte {
	t.Helper()
	b, err := os.ReadFile(path)
	must(t, err)
	return b
}

// command prepares a program that sees none of the caller's BtrLog settings.
func command(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = slices.DeleteFunc(os.Environ(), func(e string) bool { return strings.HasPrefix(e, "BTRLOG_") })
	cmd.Env = append(cmd.Env, "BTRLOG_CONFIG=/dev/null")
	return cmd
}

// run runs a program, which must succeed.
func run(t *testing.T, program string, args ...string) {
	t.Helper()
	if out, err := command(t.Context(), program, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s %s: %v\n%s", program, strings.Join(args, " "), err, out)
	}
}

// output collects what a process prints.
type output struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.b.Write(p)
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.b.String()
}

// process is a program that runs until it is killed or the test ends.
type process struct {
	cmd       *exec.Cmd
	out, errs output
	ended     chan struct{}
}

func start(t *testing.T, program string, args ...string) *process {
	t.Helper()
	p := &process{cmd: command(context.Background(), program, args...), ended: make(chan struct{})}
	p.cmd.Stdout, p.cmd.Stderr = &p.out, &p.errs
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	started := make(chan error)
	go func() {
		runtime.LockOSThread() // the child gets Pdeathsig when the thread that started it ends
		defer close(p.ended)
		started <- p.cmd.Start()
		_ = p.cmd.Wait() // tests that care read ProcessState
	}()
	must(t, <-started)
	t.Cleanup(func() {
		p.end(syscall.SIGKILL)
		if text := p.errs.String(); t.Failed() {
			t.Logf("%v ended with:\n%s", p.cmd.Args, text[max(0, len(text)-1500):])
		}
	})
	return p
}

func (p *process) end(sig syscall.Signal) {
	_ = p.cmd.Process.Signal(sig) // fails only if the process has ended
	<-p.ended
}

func (p *process) running() bool {
	select {
	case <-p.ended:
		return false
	default:
		return true
	}
}

// build builds the command without the parts that no scenario needs. An empty goroot selects the
// default. With -trimpath, the build cache serves a source tree in any directory.
func build(t *testing.T, source, goroot string, flags ...string) string {
	t.Helper()
	program := filepath.Join(t.TempDir(), "btrlog")
	args := []string{"GOROOT=" + goroot, "go", "build", "-C", filepath.Join(source, "cmd/btrlog"), "-buildvcs=false",
		"-trimpath", "-ldflags=-w", "-tags", "nos3,nogcs,noazure,nopg,nomount", "-o", program}
	run(t, "env", append(args, flags...)...)
	return program
}

// buildLastRelease builds the newest release in .ci/releases from its commit.
func buildLastRelease(t *testing.T) string {
	t.Helper()
	words := strings.Fields(string(read(t, root+"/.ci/releases")))
	source := t.TempDir()
	archive := filepath.Join(source, "source.tar")
	run(t, "git", "-C", root, "-c", "safe.directory=*", "archive", "-o", archive, words[len(words)-1])
	run(t, "tar", "-C", source, "-xf", archive)
	return build(t, source, "")
}

// buildWithFastClock builds a command whose wall clock is two minutes ahead. Linux has no namespace
// for the wall clock, and libfaketime does not affect Go programs. So this build changes time.Now
// in the standard library, and leaves BtrLog's code as it is.
func buildWithFastClock(t *testing.T) string {
	t.Helper()
	out, err := command(t.Context(), "go", "env", "GOROOT").Output()
	must(t, err)
	// Go refuses overlays for a toolchain in the module cache, but accepts them behind a link.
	dir := t.TempDir()
	goroot := filepath.Join(dir, "go")
	must(t, os.Symlink(strings.TrimSpace(string(out)), goroot))
	original, changed := filepath.Join(goroot, "src/time/time.go"), filepath.Join(dir, "time.go")
	const reading = "func Now() Time {\n\tsec, nsec, mono := runtimeNow()\n"
	before, after, found := strings.Cut(string(read(t, original)), reading)
	if !found {
		t.Fatal("time.Now has changed in this Go release; adapt buildWithFastClock")
	}
	must(t, os.WriteFile(changed, []byte(before+reading+"\tsec += 120\n"+after), 0o600))
	overlay, err := json.Marshal(map[string]any{"Replace": map[string]string{original: changed}})
	must(t, err)
	must(t, os.WriteFile(filepath.Join(dir, "overlay.json"), overlay, 0o600))
	return build(t, root, goroot, "-overlay", filepath.Join(dir, "overlay.json"))
}
