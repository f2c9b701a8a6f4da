package node

import (
	"fmt"
	"os"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// backgroundNice is added to the nice value of background threads.
const backgroundNice = 10

// lowerPriority locks the calling goroutine to its own OS thread for good and lowers that thread's
// priority. Under contention, the thread gets about a tenth of a CPU.
//
// Hashing, compressing and signing a segment can take tens of milliseconds at a time. A shard's
// thread must not wait for that work. With few CPUs, it would be the largest delay in an append.
func lowerPriority() {
	runtime.LockOSThread() // and never unlocked: the thread ends with the goroutine
	// Neither call fails for the calling thread. A failure would only leave the priority unchanged.
	if raw, err := syscall.Getpriority(syscall.PRIO_PROCESS, 0); err == nil {
		nice := 20 - raw // the system call returns 20 - nice to avoid negative results
		_ = syscall.Setpriority(syscall.PRIO_PROCESS, 0, min(nice+backgroundNice, 19))
	}
}

// yieldCPU yields the CPU to any waiting thread. The kernel reschedules only every few
// milliseconds, and a shard that has just woken up would otherwise wait that long. Shorter time
// slices for the shard (sched_setattr) do not help, because a slice ends only at a tick.
func yieldCPU() {
	_, _, _ = syscall.RawSyscall(syscall.SYS_SCHED_YIELD, 0, 0, 0) // it cannot fail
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
