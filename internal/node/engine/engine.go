// Package engine chooses how a shard writes: one batch at a time on its own thread, or several at
// once through a queue.
package engine

import (
	"errors"
	"os"
	"strings"

	"github.com/btrlog/btrlog/lst/vfs"
)

// Kind is a value of --engine.
type Kind string

// The engines.
const (
	Auto    Kind = "auto"    // overlaps while that pays (see Policy), by io_uring or else by threads
	Plain   Kind = "plain"   // never overlaps
	URing   Kind = "uring"   // overlaps whenever it can, by io_uring or else by threads
	Threads Kind = "threads" // overlaps whenever it can, by threads
)

// Check returns an error if k is no engine.
func (k Kind) Check() error {
	switch k {
	case Auto, Plain, URing, Threads:
		return nil
	}
	return errors.New("auto, plain, uring or threads is needed")
}

// Waker interrupts the wait of a shard's thread.
type Waker interface {
	Wake()
	// WakeFD returns an event counter that has the effect of Wake, or -1.
	WakeFD() int
}

// Open returns the engine's queue, which is nil for Plain. If it has fallen back to threads, it
// also returns the reason.
func (k Kind) Open(fsys vfs.FS, w Waker) (q vfs.Queue, why error) {
	switch {
	case k == Plain:
		return nil, nil
	case k == Threads:
	case k != URing && filtered():
		why = errors.New("a system call filter is active, which might kill a process that tries io_uring")
	default:
		if fsys == nil {
			fsys = vfs.OS
		}
		if q, why = vfs.NewURing(fsys, w.WakeFD()); why == nil {
			return q, nil
		}
	}
	return vfs.NewThreadQueue(w.Wake), why
}

func filtered() bool {
	status, _ := os.ReadFile("/proc/self/status") // absent outside Linux
	return strings.Contains(string(status), "Seccomp:\t2")
}
