package cli

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"syscall"
	"time"
	"unsafe"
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

const (
	pollErr = 0x8  // POLLERR: the reader of a pipe is gone
	pollHup = 0x10 // POLLHUP: the peer of a socket is gone
)

// readerGone waits up to limit for the other end of fd to close. It requests no events, because
// ppoll(2) always reports POLLERR and POLLHUP.
func readerGone(fd uintptr, limit time.Duration) bool {
	p := struct {
		fd      int32
		events  int16
		revents int16
	}{fd: int32(fd)}
	ts := syscall.NsecToTimespec(int64(limit))
	n, _, errno := syscall.Syscall6(syscall.SYS_PPOLL, uintptr(unsafe.Pointer(&p)), 1,
		uintptr(unsafe.Pointer(&ts)), 0, 0, 0)
	return errno == 0 && n == 1 && p.revents&(pollErr|pollHup) != 0
}
