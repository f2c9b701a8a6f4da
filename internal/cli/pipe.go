package cli

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// ErrReaderGone means that the read end of the output pipe was closed.
var ErrReaderGone = errors.New("the reader of the output is gone")

// WhileRead returns a context that ends with ErrReaderGone when the read end of the pipe w is
// closed. The next write would detect that too, but 'log follow' may not write for a long time.
func WhileRead(ctx context.Context, w io.Writer) (context.Context, context.CancelFunc) {
	f, ok := w.(*os.File)
	ctx, cancel := context.WithCancelCause(ctx)
	if !ok || !isPipe(f) {
		return ctx, func() { cancel(nil) }
	}
	fd := f.Fd()
	go func() {
		for ctx.Err() == nil {
			if readerGone(fd, time.Second) {
				cancel(ErrReaderGone)
			}
		}
	}()
	return ctx, func() { cancel(nil) }
}

func isPipe(f *os.File) bool {
	st, err := f.Stat()
	return err == nil && st.Mode()&(fs.ModeNamedPipe|fs.ModeSocket) != 0
}

// readerGone waits up to limit for the other end of fd to close. It requests no events, because
// poll(2) always reports POLLERR for a pipe without a reader, and POLLHUP for a socket without a
// peer.
func readerGone(fd uintptr, limit time.Duration) bool {
	polled := []unix.PollFd{{Fd: int32(fd)}}
	_, err := unix.Poll(polled, int(limit.Milliseconds()))
	return err == nil && polled[0].Revents&(unix.POLLERR|unix.POLLHUP) != 0
}
