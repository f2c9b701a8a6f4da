package simkit

import (
	"syscall"
	"time"
)

// CPUTime returns the CPU time that this process has used. Reports give rates per CPU-second, so
// that runs on busy and idle machines can be compared.
func CPUTime() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
