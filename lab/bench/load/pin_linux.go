package load

import (
	"fmt"
	"os"
	"runtime"
	"strconv"
	"syscall"
	"unsafe"
)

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
