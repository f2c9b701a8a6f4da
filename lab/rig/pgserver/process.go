//go:build linux

package pgserver

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// Process is a background program. It receives SIGQUIT if the program that spawned it dies.
type Process struct{ *process.Process }

// Spawn starts a command in the background.
func Spawn(cmd *exec.Cmd) (*Process, error) {
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Pdeathsig = syscall.SIGQUIT
	p, err := process.Start(cmd)
	if err != nil {
		return nil, err
	}
	return &Process{p}, nil
}

// Signal sends a signal. It fails if the process has exited.
func (p *Process) Signal(sig os.Signal) error { return p.Cmd.Process.Signal(sig) }

// Kill sends SIGKILL to the process and all its descendants, and waits until they are gone.
func (p *Process) Kill() error {
	if p.Exited() {
		return nil
	}
	return killFamily(p.Pid, p.Exited)
}

func killFamily(pid int, reaped func() bool) error {
	family := freeze(pid)
	for _, pid := range family {
		_ = syscall.Kill(pid, syscall.SIGKILL) // It may have exited by itself.
	}
	return wait.Poll(context.Background(), "killed processes to exit", func() (bool, error) {
		for _, pid := range family {
			if state, _ := processState(pid); state != "Z" {
				return false, nil
			}
		}
		return reaped(), nil
	})
}

// freeze stops a process and its descendants, so that none can react to the death of another. A
// signal to the process group is not enough, because each server process has its own group.
func freeze(pid int) (family []int) {
	for generation := map[int]bool{pid: true}; len(generation) > 0; {
		for pid := range generation {
			_ = process.Freeze(pid) // it may have exited
			family = append(family, pid)
		}
		children := map[int]bool{}
		all, _ := filepath.Glob("/proc/[0-9]*")
		for _, path := range all {
			pid, _ := strconv.Atoi(filepath.Base(path))
			if _, parent := processState(pid); generation[parent] {
				children[pid] = true
			}
		}
		generation = children
	}
	return family
}

// processState reports a missing process as a zombie.
func processState(pid int) (state string, parent int) {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if _, err := fmt.Sscan(string(stat[strings.LastIndexByte(string(stat), ')')+1:]), &state, &parent); err != nil {
		return "Z", 0
	}
	return state, parent
}
