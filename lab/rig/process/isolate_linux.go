package process

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"syscall"
)

// isolatedVariable tells the program that [Isolate] has already started it again.
const isolatedVariable = "BTRLOG_TEST_ISOLATED"

// Isolate starts this program again in a new network namespace, which has nothing but a loopback
// device with the given MTU. It returns in that program, so all earlier code runs twice. It needs
// root.
func Isolate(mtu int) error {
	if os.Getenv(isolatedVariable) != "" {
		return os.Unsetenv(isolatedVariable)
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}

	runtime.LockOSThread() // only this thread is in the namespace until the exec
	if err := syscall.Unshare(syscall.CLONE_NEWNET); err != nil {
		return fmt.Errorf("a network namespace needs root: %w", err)
	}
	up := exec.Command("ip", "link", "set", "lo", "mtu", strconv.Itoa(mtu), "up")
	if out, err := up.CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %w: %s", up, err, out)
	}
	return syscall.Exec(self, os.Args, append(os.Environ(), isolatedVariable+"=1"))
}
