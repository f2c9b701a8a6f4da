package load

import (
	"fmt"
	"os"
	"runtime"
	"strconv"
	"syscall"
	"time"
	"unsafe"
)

const prSetTimerslack = 29

// Pace prepares the calling goroutine for Sleep. The returned function releases its thread.
func Pace() func() {
	runtime.LockOSThread()
	_, _, _ = syscall.RawSyscall(syscall.SYS_PRCTL, prSetTimerslack, 1, 0) // wakes in time; without it some 50 µs late
	return runtime.UnlockOSThread
}

// Sleep sleeps in the kernel, because the runtime's timers are up to a millisecond late.
func Sleep(d time.Duration) {
	ts := syscall.NsecToTimespec(int64(d))
	_ = syscall.Nanosleep(&ts, nil) // an early wake sends early by a little
}

// OwnCPUTime returns the CPU time of this process.
func OwnCPUTime() time.Duration {
	var u syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &u) != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// Pin binds all current and future threads of a process to the given CPUs.
func Pin(pid int, cpus ...int) error {
	var mask [16]uint64
	for _, c := range cpus {
		mask[c/64] |= 1 << (c % 64)
	}
	tasks, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	if err != nil {
		return err
	}
	for _, t := range tasks {
		tid, err := strconv.Atoi(t.Name())
		if err != nil {
			return err
		}
		if _, _, e := syscall.RawSyscall(syscall.SYS_SCHED_SETAFFINITY, uintptr(tid), unsafe.Sizeof(mask),
			uintptr(unsafe.Pointer(&mask[0]))); e != 0 && e != syscall.ESRCH {
			return e
		}
	}
	return nil
}

// bind pins this process to the given CPUs.
func bind(cpus []int) error {
	if err := Pin(os.Getpid(), cpus...); err != nil {
		return err
	}
	// The generator keeps one of Go's processors while it sleeps in the kernel. Without a spare
	// one, the client's goroutines would wait up to 20 ms for the runtime to preempt it.
	runtime.GOMAXPROCS(len(cpus) + 1)
	return nil
}
