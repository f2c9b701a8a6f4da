//go:build amd64 || arm64

package localdir

import (
	"errors"
	"os"
	"syscall"
)

// waitWriteWait holds the sync_file_range(2) flags that start write-back and wait for it to finish.
const waitWriteWait = 1 | 2 | 4

// writeBack waits until n bytes at offset have been sent to the disk. It does not flush the disk's
// cache or write metadata. The caller must not ignore its errors, because fsync will not report
// them again.
func writeBack(f *os.File, offset, n int64) error {
	err := syscall.SyncFileRange(int(f.Fd()), offset, n, waitWriteWait)
	for errors.Is(err, syscall.EINTR) {
		err = syscall.SyncFileRange(int(f.Fd()), offset, n, waitWriteWait)
	}
	switch {
	case errors.Is(err, syscall.ENOSYS), errors.Is(err, syscall.EPERM), errors.Is(err, syscall.EINVAL),
		errors.Is(err, syscall.EOPNOTSUPP):
		return nil // unsupported by the sandbox or file system; fsync writes everything
	case err != nil:
		return &os.PathError{Op: "sync_file_range", Path: f.Name(), Err: err}
	}
	return nil
}
