package vfs

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

const (
	// freeStep is how many bytes are freed at once. On a file system that discards blocks as it
	// frees them, one such step stalled other writes for 1 ms, and a file of 64 MiB for 35 ms.
	freeStep = 1 << 20
	// leastGradual is the size of the smallest file that is freed in steps.
	leastGradual = 8 * freeStep
	// leastPause keeps the timer's inaccuracy from slowing down a fast file system.
	leastPause = time.Millisecond
)

// RemoveGradually implements GradualRemover.
func (o osFS) RemoveGradually(name string, pause func(time.Duration) bool) error {
	f, err := os.OpenFile(name, os.O_RDWR|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return o.Remove(name)
	}
	defer f.Close() // frees what is left
	if err := o.Remove(name); err != nil {
		return err
	}
	size := orphanBytes(int(f.Fd()))
	if size < leastGradual {
		return nil
	}
	// Sync the removal first. Otherwise a power failure could bring the file back, cut off.
	switch err := o.SyncDir(filepath.Dir(name)); {
	case errors.Is(err, syscall.EMFILE), errors.Is(err, syscall.ENFILE):
		return nil // f may have taken the last descriptor
	case err != nil:
		return err
	}
	var busy time.Duration
	for size -= freeStep; size > 0; size -= freeStep {
		began := time.Now()
		if f.Truncate(size) != nil {
			break
		}
		if busy += time.Since(began); busy >= leastPause {
			if !pause(busy) {
				break
			}
			busy = 0
		}
	}
	return nil
}

// orphanBytes returns the size of an open file. It returns 0 if anyone else could still read the
// file, through a hard link, a descriptor or a mapping.
func orphanBytes(fd int) int64 {
	var st syscall.Stat_t
	if syscall.Fstat(fd, &st) != nil || st.Nlink != 0 {
		return 0
	}
	// Other file systems may not know of all users. On overlayfs, for example, a mapping refers to
	// the underlying file.
	var fs syscall.Statfs_t
	if syscall.Fstatfs(fd, &fs) != nil || fs.Type != ext4Magic && fs.Type != xfsMagic {
		return 0
	}
	// The kernel grants a write lease only if no other process or descriptor has the file open.
	for _, lease := range []uintptr{syscall.F_WRLCK, syscall.F_UNLCK} {
		if _, _, e := syscall.Syscall(syscall.SYS_FCNTL, uintptr(fd), syscall.F_SETLEASE, lease); e != 0 {
			return 0
		}
	}
	return st.Size
}
