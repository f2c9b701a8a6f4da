package postgres

import (
	"syscall"
	"unsafe"
)

// awaitInput returns when a socket can be read, after eagerFor, or on a signal.
func awaitInput(fd uintptr) {
	const pollIn = 1
	wanted := struct {
		fd              int32
		events, revents int16
	}{fd: int32(fd), events: pollIn}
	limit := syscall.NsecToTimespec(int64(eagerFor))
	_, _, _ = syscall.Syscall6(syscall.SYS_PPOLL,
		uintptr(unsafe.Pointer(&wanted)), 1, uintptr(unsafe.Pointer(&limit)), 0, 0, 0)
}
