//go:build unix

package process

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// Freeze sends SIGSTOP, and waits until it has taken effect. The kernel stops a process only when
// the thread that got the signal runs next. On a busy machine, the other threads go on answering
// requests for milliseconds. Without /proc, Freeze cannot wait.
//
// A process that is stopped in the middle of a write to a directory store keeps that key locked for
// all others, which no real store would allow. So Freeze lets it go on, and tries again.
func Freeze(pid int) error {
	return wait.Poll(context.Background(), fmt.Sprint("process ", pid, " to leave the store"), func() (bool, error) {
		if err := stop(pid); err != nil || !locksStore(pid) {
			return true, err
		}
		return false, syscall.Kill(pid, syscall.SIGCONT)
	})
}

// locksStore reports whether a process holds one of the locks of package localdir.
func locksStore(pid int) bool {
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid)) // the pattern is valid
	return slices.ContainsFunc(files, func(file string) bool {
		target, _ := os.Readlink(file) // it is empty if the process has ended
		if filepath.Base(filepath.Dir(target)) != ".locks" {
			return false
		}
		info, _ := os.ReadFile(fmt.Sprintf("/proc/%d/fdinfo/%s", pid, filepath.Base(file)))
		return bytes.Contains(info, []byte("FLOCK"))
	})
}

func stop(pid int) error {
	if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
		return err
	}
	return wait.Poll(context.Background(), fmt.Sprint("process ", pid, " to stop"), func() (bool, error) {
		threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
		return !slices.ContainsFunc(threads, mayRun), err
	})
}

// mayRun reports whether a thread runs or sleeps. One that is blocked in the kernel does not count,
// because it may wait for a file system that is frozen too.
func mayRun(statFile string) bool {
	stat, err := os.ReadFile(statFile)
	if err != nil {
		return false // it has ended
	}
	state := stat[bytes.LastIndexByte(stat, ')')+1:]
	return bytes.HasPrefix(state, []byte(" R")) || bytes.HasPrefix(state, []byte(" S"))
}
