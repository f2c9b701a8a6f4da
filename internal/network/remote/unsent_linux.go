package remote

import "syscall"

const (
	tcpNotSentLowat = 25
	// unsentBytes keeps a fast link busy between two writes, and leaves a slow one in seconds.
	unsentBytes = 128 << 10
)

// LimitUnsent is a Control function for a net.Dialer. The kernel would otherwise take megabytes of
// an upload at once, and [Watchful] would see no progress while they leave over a slow link.
func LimitUnsent(_, _ string, c syscall.RawConn) error {
	return c.Control(func(fd uintptr) {
		// Without the option, the connection still works.
		_ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, tcpNotSentLowat, unsentBytes)
	})
}
