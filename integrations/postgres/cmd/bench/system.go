package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
)

// enterNamespace executes this program again in a new network namespace. There, it returns the MTU.
// The other benchmarks have a package for this, but their module has large dependencies.
func enterNamespace(ctx context.Context, mtu int) (int, error) {
	const marker = "BENCH_PG_NAMESPACE"
	pid := strconv.Itoa(os.Getpid())
	if mtu == 0 {
		lo, err := net.InterfaceByName("lo")
		if err != nil {
			return 0, err
		}
		return lo.MTU, nil
	}
	if os.Getenv(marker) == pid {
		_, err := tool(ctx, "ip", "link", "set", "lo", "mtu", strconv.Itoa(mtu), "up")
		return mtu, err
	}
	self, err := os.Executable()
	if err != nil {
		return 0, err
	}
	runtime.LockOSThread() // Until the exec, only this thread is in the namespace.
	if err := syscall.Unshare(syscall.CLONE_NEWNET); err != nil {
		return 0, fmt.Errorf("create a network namespace: %w; run as root, or with -mtu 0", err)
	}
	return 0, syscall.Exec(self, os.Args, append([]string{marker + "=" + pid}, os.Environ()...))
}

// tool runs a system program as the caller's user.
func tool(ctx context.Context, name string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, pgtest.Patience)
	defer cancel()
	out, err := exec.CommandContext(ctx, name, args...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, out)
	}
	return string(out), nil
}

// cpuTime returns the total CPU time of the processes' live threads.
func cpuTime(pids []int) (sum time.Duration) {
	for _, pid := range pids {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid))
		for _, path := range threads {
			var spent time.Duration
			text, _ := os.ReadFile(path) // The thread may have ended.
			_, _ = fmt.Sscan(string(text), &spent)
			sum += spent
		}
	}
	return sum
}

// usage is what the whole machine has used.
type usage struct {
	busy, idle time.Duration // summed over all CPUs
}

func readUsage() (u usage, err error) {
	cpus, errCPUs := os.ReadFile("/proc/stat")
	var user, nice, system, idle, waiting, irq, softIRQ time.Duration
	_, errTimes := fmt.Sscan(string(cpus), new(string), &user, &nice, &system, &idle, &waiting, &irq, &softIRQ)
	const tick = 10 * time.Millisecond
	u = usage{(user + nice + system + irq + softIRQ) * tick, (idle + waiting) * tick}
	return u, errors.Join(errCPUs, errTimes)
}

// usageDuring returns what the whole machine uses while f runs.
func usageDuring(f func() error) (usage, error) {
	a, errBefore := readUsage()
	err := f()
	b, errAfter := readUsage()
	return usage{b.busy - a.busy, b.idle - a.idle}, errors.Join(err, errBefore, errAfter)
}

func (u usage) percentBusy() float64 { return 100 * float64(u.busy) / float64(u.busy+u.idle) }
