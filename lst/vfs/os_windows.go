package vfs

import (
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"

	"golang.org/x/sys/windows"
)

// openOS opens a file so that it can be removed while it is open. os.OpenFile does not allow such a
// removal, but the engine drops segments that readers still use.
func openOS(name string, mode int, flag Flag) (File, error) {
	if flag&Direct != 0 {
		return nil, ErrNoDirect
	}
	access, create := uint32(syscall.GENERIC_READ), uint32(syscall.OPEN_EXISTING)
	if mode&os.O_RDWR != 0 {
		access |= syscall.GENERIC_WRITE
	}
	if mode&os.O_EXCL != 0 {
		create = syscall.CREATE_NEW
	}
	path, err := syscall.UTF16PtrFromString(name)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: name, Err: err}
	}
	share := uint32(syscall.FILE_SHARE_READ | syscall.FILE_SHARE_WRITE | syscall.FILE_SHARE_DELETE)
	h, err := syscall.CreateFile(path, access, share, nil, create, syscall.FILE_ATTRIBUTE_NORMAL, 0)
	if err != nil {
		return nil, classify(&os.PathError{Op: "open", Path: name, Err: err})
	}
	return &osFile{f: os.NewFile(uintptr(h), name), fd: -1, block: 1, dsync: flag&DSync != 0}, nil
}

// syncDir does nothing, because Windows has no such call. NTFS and ReFS journal directory changes
// in order, so syncing a new file also makes its name durable. FAT has no journal.
func syncDir(string) error { return nil }

// lockFile locks one byte far beyond the end of the file. The byte lies there because other
// processes cannot read a locked byte, and programs that copy the directory must be able to read
// the lock file.
func lockFile(f *os.File) error {
	const flags = windows.LOCKFILE_EXCLUSIVE_LOCK | windows.LOCKFILE_FAIL_IMMEDIATELY
	err := windows.LockFileEx(windows.Handle(f.Fd()), flags, 0, 1, 0, &windows.Overlapped{OffsetHigh: 1 << 30})
	switch {
	case err == nil:
		return nil
	case errors.Is(err, windows.ERROR_LOCK_VIOLATION), errors.Is(err, windows.ERROR_IO_PENDING):
		return ErrLocked
	}
	return &os.PathError{Op: "lock", Path: f.Name(), Err: err}
}

// kinds maps Windows error codes to the portable errors that callers check for.
var kinds = map[syscall.Errno]error{
	windows.ERROR_TOO_MANY_OPEN_FILES: syscall.EMFILE,
	windows.ERROR_NOT_ENOUGH_MEMORY:   syscall.ENOMEM,
	windows.ERROR_OUTOFMEMORY:         syscall.ENOMEM,
	windows.ERROR_NO_SYSTEM_RESOURCES: syscall.ENOMEM,
	windows.ERROR_COMMITMENT_LIMIT:    syscall.ENOMEM,
	windows.ERROR_HANDLE_DISK_FULL:    syscall.ENOSPC,
	windows.ERROR_DISK_FULL:           syscall.ENOSPC,
	windows.ERROR_DISK_QUOTA_EXCEEDED: syscall.EDQUOT,
	windows.ERROR_SHARING_VIOLATION:   ErrInUse,
	windows.ERROR_LOCK_VIOLATION:      ErrInUse,
	windows.ERROR_DELETE_PENDING:      ErrInUse, // removed but still open; not on NTFS
	windows.ERROR_USER_MAPPED_FILE:    ErrInUse,
}

// classify wraps err so that errors.Is matches the errors that FS documents. The message keeps the
// path and the Windows error text.
func classify(err error) error {
	if err == nil || err == io.EOF {
		return err
	}
	var code syscall.Errno
	if !errors.As(err, &code) || kinds[code] == nil {
		return err
	}
	kind := kinds[code]
	if p, ok := err.(*os.PathError); ok {
		return &os.PathError{Op: p.Op, Path: p.Path, Err: fmt.Errorf("%w: %w", kind, p.Err)}
	}
	return fmt.Errorf("%w: %w", kind, err)
}
