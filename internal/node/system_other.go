//go:build !linux

package node

import (
	"errors"
	"runtime"
)

// Log nodes are designed for Linux. They also run on other systems, so that programs that embed the
// client can test against a local cluster. This file stubs out the Linux-only features.

// pin is for Linux only.
func pin(int) error { return errors.New("threads can be pinned to processors on Linux only") }

// yieldCPU lets other goroutines run, but not other threads.
func yieldCPU() { runtime.Gosched() }

// openFiles reports that the descriptor limit is unknown.
func openFiles() (limit uint64, known bool) { return 0, false }

// freeBytes reports that the free disk space is unknown.
func freeBytes(string) (free int64, known bool) { return 0, false }
