// Package network runs a benchmark in a network namespace that resembles a real network. The
// namespace's loopback device has an Ethernet MTU. A normal loopback accepts 64 KiB datagrams,
// which hides the cost of large records.
//
// The namespace needs no cleanup, because it disappears with its last process.
package network

import (
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// variable names the environment variable that passes the original namespace's descriptor across
// exec.
const variable = "BENCH_OUTSIDE"

// outside is the descriptor of the original namespace, or 0 if the process has not left it.
var outside int

// Flag defines the -mtu flag. Pass its value to Enter.
func Flag(f *flag.FlagSet) *int {
	return f.Int("mtu", 1500, "run in a network namespace whose loopback has this MTU, such as 1500, 9001 or 65536; "+
		"needs root; 0: the loopback of this machine as it is")
}

// Enter re-executes this program in a new network namespace with the given loopback MTU. In the
// re-executed program, Enter returns normally. Child processes inherit the namespace. Call Enter
// right after parsing flags, because all earlier code runs twice. An MTU of 0 makes Enter do
// nothing.
func Enter(mtu int) error {
	if mtu == 0 {
		return nil
	}
	if text := os.Getenv(variable); text != "" {
		fd, err := strconv.Atoi(text)
		if err != nil {
			return fmt.Errorf("%s=%s: %w", variable, text, err)
		}
		unix.CloseOnExec(fd)
		outside = fd
		return os.Unsetenv(variable)
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	runtime.LockOSThread() // only this thread is in the namespace until the exec
	fd, err := unix.Open("/proc/thread-self/ns/net", unix.O_RDONLY, 0)
	if err != nil {
		return err
	}
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("a network namespace for an MTU of %d: %w; it needs root, and -mtu 0 does without", mtu, err)
	}
	if err := tool("ip", "link", "set", "lo", "mtu", strconv.Itoa(mtu), "up"); err != nil {
		return err
	}
	return unix.Exec(self, os.Args, append(os.Environ(), fmt.Sprintf("%s=%d", variable, fd)))
}

// Outside runs f in the original network namespace, for example to download modules. Processes that
// f starts from its own goroutine also run in that namespace.
func Outside(f func() error) error {
	if outside == 0 {
		return f()
	}
	runtime.LockOSThread()
	here, err := unix.Open("/proc/thread-self/ns/net", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(here)
	if err := unix.Setns(outside, unix.CLONE_NEWNET); err != nil {
		return err
	}
	err = f()
	if back := unix.Setns(here, unix.CLONE_NEWNET); back != nil {
		return errors.Join(err, back) // the thread stays locked, so nobody else runs on it
	}
	runtime.UnlockOSThread()
	return err
}

// MTU returns the MTU of the loopback device, or 0 if it is unknown.
func MTU() int {
	lo, err := net.InterfaceByName("lo")
	if err != nil {
		return 0
	}
	return lo.MTU
}

// tool runs a system program and includes its output in any error.
func tool(name string, args ...string) error {
	cmd := exec.Command(name, args...)
	out, err := cmd.CombinedOutput()
	if errors.Is(err, exec.ErrNotFound) {
		return fmt.Errorf("there is no %s: install iproute2: %w", name, err)
	}
	if err != nil {
		return fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, strings.TrimSpace(string(out)))
	}
	return nil
}

// FreePort returns a TCP port that is free on 127.0.0.1 now.
func FreePort() (int, error) {
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		return 0, err
	}
	defer l.Close()
	return l.Addr().(*net.TCPAddr).Port, nil
}
