package node

import (
	"fmt"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// yieldCPU yields the CPU to any waiting thread. The kernel reschedules only every few
// milliseconds, and a shard that has just woken up would otherwise wait that long. Shorter time
// slices for the shard (sched_setattr) do not help, because a slice ends only at a tick.
//
// This is the only way in which background work gives way. A lower priority would freeze the whole
// node on a busy host, because each pause of the garbage collector waits for all threads that run
// Go code. For the same reason, the call is not a raw one: the runtime must know that it need not
// wait for this thread.
func yieldCPU() {
	_, _, _ = syscall.Syscall(syscall.SYS_SCHED_YIELD, 0, 0, 0) // it cannot fail
}

// maxCPUs is the size of the affinity mask, in bits.
const maxCPUs = 1024

// pin restricts the calling thread to one CPU.
func pin(cpu int) error {
	if cpu < 0 || cpu >= maxCPUs {
		return fmt.Errorf("there is no processor %d", cpu)
	}
	var mask unix.CPUSet
	mask.Set(cpu)
	if err := unix.SchedSetaffinity(0, &mask); err != nil {
		return fmt.Errorf("pin to processor %d: %w", cpu, os.NewSyscallError("sched_setaffinity", err))
	}
	return nil
}

// openFiles returns how many descriptors the process may have.
func openFiles() (limit uint64, known bool) {
	var r syscall.Rlimit
	err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &r)
	return r.Cur, err == nil
}

// freeBytes returns the space that an unprivileged process can still use in dir's file system.
func freeBytes(dir string) (free int64, known bool) {
	var fs syscall.Statfs_t
	err := syscall.Statfs(dir, &fs)
	return int64(fs.Bavail) * int64(fs.Bsize), err == nil
}
