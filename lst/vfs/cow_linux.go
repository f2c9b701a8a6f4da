package vfs

import (
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// btrfsMagic, zfsMagic and bcachefsMagic are the types of the file systems that copy on write.
const btrfsMagic, zfsMagic, bcachefsMagic uint32 = 0x9123683e, 0x2fc12fc1, 0xca451a4e

// noCopyOnWrite is FS_NOCOW_FL, the attribute C of chattr.
const noCopyOnWrite = 0x00800000

// overwriteInPlace asks btrfs to keep the blocks of an empty file where they are, so that space
// which is reserved or zeroed stays the file's. If that fails, the cushion must do.
func overwriteInPlace(f *os.File) {
	var fs syscall.Statfs_t
	fd := int(f.Fd())
	if syscall.Fstatfs(fd, &fs) != nil || uint32(fs.Type) != btrfsMagic {
		return
	}
	if flags, err := unix.IoctlGetUint32(fd, unix.FS_IOC_GETFLAGS); err == nil {
		_ = unix.IoctlSetPointerInt(fd, unix.FS_IOC_SETFLAGS, int(flags|noCopyOnWrite))
	}
}

// cushionKindFor reports whether the files in a directory need a cushion.
func cushionKindFor(dir string) (kind cushionKind, needed bool) {
	var fs syscall.Statfs_t
	if syscall.Statfs(dir, &fs) != nil {
		return kind, false
	}
	switch uint32(fs.Type) {
	case zfsMagic, bcachefsMagic:
		// ZFS frees space with its next transaction group, by default within five seconds.
		return cushionKind{take: writeNoise, freesWithin: 6 * time.Second}, true
	case btrfsMagic:
		// A copied file lacks the attribute of overwriteInPlace, and even with that, a buffered
		// write may need space.
		return cushionKind{take: allocateSlice, freesWithin: 2 * retryEvery}, true
	}
	return kind, false
}

// allocateSlice gives each slice an extent of its own, because btrfs frees only whole extents.
func allocateSlice(f *os.File, off int64) error {
	for {
		if err := syscall.Fallocate(int(f.Fd()), 0, off, cushionSlice); err != syscall.EINTR {
			return err
		}
	}
}
