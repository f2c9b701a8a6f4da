package loadgen

import (
	"runtime"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/internal/base/slowlock"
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
	if slowlock.LetsTimePass { // the kernel knows nothing of a simulated clock
		time.Sleep(d)
		return
	}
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
