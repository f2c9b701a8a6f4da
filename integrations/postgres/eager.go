package postgres

import (
	"context"
	"net"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/sys/unix"
)

// eagerFor is how long a read waits in the kernel. It is also how late the read may notice a
// deadline or a close.
const eagerFor = 5 * time.Millisecond

// eagerSocket is a connection whose reads can wait in the kernel, on the reader's own thread.
//
// A read normally parks its goroutine. Between two commits, the whole runtime would then fall
// asleep, and each commit would pay for waking its poller, its scheduler and its monitor.
type eagerSocket struct {
	net.Conn
	raw   syscall.RawConn
	eager atomic.Bool
}

// dialEagerly makes each connection an eagerSocket. It lies beneath TLS, which may hold bytes that
// the kernel no longer has.
func dialEagerly(dial pgconn.DialFunc) pgconn.DialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		c, err := dial(ctx, network, address)
		if socket, ok := c.(syscall.Conn); ok {
			if raw, err := socket.SyscallConn(); err == nil {
				return &eagerSocket{Conn: c, raw: raw}, nil
			}
		}
		return c, err
	}
}

// readEagerly makes a connection from dialEagerly wait in the kernel from now on.
func readEagerly(c net.Conn) {
	if secure, ok := c.(interface{ NetConn() net.Conn }); ok {
		c = secure.NetConn()
	}
	if socket, ok := c.(*eagerSocket); ok {
		socket.eager.Store(true)
	}
}

func (s *eagerSocket) Read(p []byte) (int, error) {
	if s.eager.Load() {
		_ = s.raw.Control(awaitInput) // the read reports any failure
	}
	return s.Conn.Read(p)
}

// awaitInput returns when a socket can be read, after eagerFor, or on a signal.
func awaitInput(fd uintptr) {
	wanted := [1]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
	_, _ = unix.Poll(wanted[:], int(eagerFor.Milliseconds()))
}
