//go:build !linux

package loadgen

import "time"

// Pace prepares the calling goroutine for Sleep, which needs nothing here.
func Pace() func() { return func() {} }

// Sleep uses the runtime's timers, which may be a millisecond late.
func Sleep(d time.Duration) { time.Sleep(d) }

// OwnCPUTime returns zero, because only Linux is asked.
func OwnCPUTime() time.Duration { return 0 }
