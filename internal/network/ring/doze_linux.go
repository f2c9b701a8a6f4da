//go:build (amd64 || arm64) && !btrlog_portable

package ring

import (
	"os"
	"syscall"
	"time"
)

// dozer waits for a socket's events through Go's own poller. A thread that blocks in the kernel
// instead keeps Go's monitor awake for 10 ms, which costs far more CPU time than a short message.
//
// While the dozer is open, each packet also wakes that poller, so Wait closes it.
type dozer struct {
	file  *os.File // a second descriptor of the epoll instance
	raw   syscall.RawConn
	ready func(uintptr) bool

	// These are the results of the last poll.
	events int
	errno  syscall.Errno
}

// Doze is like Wait, but costs less if the wait is long. In a program that keeps all its processors
// busy, it may return some milliseconds after an event.
func (s *Socket) Doze(timeout time.Duration) (Event, error) {
	if !s.enter() {
		return 0, ErrClosed
	}
	defer s.leave()
	_ = s.Flush() // ErrClosed is reported below
	d := &s.dozer
	if d.file == nil && !s.openDozer() {
		return s.events(s.pollFor(timeout))
	}
	d.events, d.errno = 0, 0
	if timeout <= 0 || d.file.SetReadDeadline(time.Now().Add(timeout)) != nil {
		return s.events(s.pollFor(timeout))
	}
	s.sleeps.Add(1)
	_ = d.raw.Read(d.ready) // it fails only at the deadline
	return s.events(d.events, d.errno)
}

// openDozer returns false if the process has no descriptor left.
func (s *Socket) openDozer() bool {
	fd, _, errno := syscall.Syscall(syscall.SYS_FCNTL, uintptr(s.streams.epfd), syscall.F_DUPFD_CLOEXEC, 0)
	if errno != 0 {
		return false
	}
	// Go polls only a descriptor with this flag. Without it, SetReadDeadline fails.
	_ = syscall.SetNonblock(int(fd), true)
	d := &s.dozer
	d.file = os.NewFile(fd, "epoll")
	d.raw, _ = d.file.SyscallConn() // it fails only for a nil file
	d.ready = func(uintptr) bool {
		d.events, d.errno = s.pollFor(0)
		return d.events > 0 || d.errno != 0
	}
	return true
}

func (d *dozer) close() {
	if d.file != nil {
		_ = d.file.Close() // nothing was written to it
		*d = dozer{}
	}
}
