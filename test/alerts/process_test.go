//go:build alerts && linux

package alerts

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

const (
	root = "../.."
	// patience bounds every wait. It is what a failure costs, not what a slow machine needs.
	patience = 6 * time.Minute
)

// until polls check until it returns "". Any other result says what is still missing.
func until(t *testing.T, check func() string) {
	t.Helper()
	wait.Until(t, patience, check)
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
	cmd.Env = process.Environ()
	return cmd
}

// run runs a program, which must succeed.
func run(t *testing.T, program string, args ...string) {
	t.Helper()
	if out, err := command(t.Context(), program, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s %s: %v\n%s", program, strings.Join(args, " "), err, out)
	}
}

// start runs a program until the test ends.
func start(t *testing.T, program string, args ...string) *process.Process {
	t.Helper()
	return process.MustStart(t, command(context.Background(), program, args...))
}

func TestMain(m *testing.M) {
	defer build.Cleanup()
	m.Run()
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
	return build.Must(t, build.Options{Tags: build.Small, Env: []string{"GOROOT=" + goroot},
		Flags: []string{"-trimpath", "-overlay", filepath.Join(dir, "overlay.json")}})
}
