package pgcmd

import (
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

func TestWALGetPanicsNeverLookLikeTheEndOfTheWAL(t *testing.T) {
	const child = "PANIC_IN_BACKGROUND"
	if os.Getenv(child) != "" {
		_ = syscall.Setrlimit(syscall.RLIMIT_CORE, &syscall.Rlimit{})
		asRestoreCommand(io.Discard, func() error {
			go func() { panic("bug") }()
			select {}
		})
	}
	if code := asRestoreCommand(io.Discard, func() error { panic("bug") }); code != 255 {
		t.Errorf("a panic gave exit code %d", code)
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), child+"=1", "TMPDIR="+t.TempDir())
	if err := cmd.Run(); err == nil || !strings.Contains(err.Error(), "signal: abort") {
		t.Errorf("a panic in another goroutine ended with %v", err)
	}
}
