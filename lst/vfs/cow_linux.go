package vfs

import (
	"os"
	"syscall"
	"time"
)

// btrfsMagic, zfsMagic and bcachefsMagic are the types of the file systems that copy on write.
const btrfsMagic, zfsMagic, bcachefsMagic uint32 = 0x9123683e, 0x2fc12fc1, 0xca451a4e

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
		return cushionKind{take: allocateSlice, freesWithin: 2 * retryEvery, reservesOnce: true}, true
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
