package btrfs

import (
	"os"

	"golang.org/x/sys/unix"
)

// noCopyOnWrite is FS_NOCOW_FL, the attribute C.
const noCopyOnWrite = 0x00800000

// EnableChecksums gives checksums to a file that was just created. It does nothing on other file
// systems.
func EnableChecksums(f *os.File) error {
	flags := attributes(f)
	if flags&noCopyOnWrite == 0 {
		return nil
	}
	if err := unix.IoctlSetPointerInt(int(f.Fd()), unix.FS_IOC_SETFLAGS, int(flags&^noCopyOnWrite)); err != nil {
		return &os.PathError{Op: "enable the checksums of btrfs for", Path: f.Name(), Err: err}
	}
	return nil
}

// LacksChecksums reports whether a file is on btrfs and has the attribute C.
func LacksChecksums(name string) (bool, error) {
	f, err := os.Open(name)
	if err != nil {
		return false, err
	}
	return attributes(f)&noCopyOnWrite != 0, f.Close()
}

// Holds reports whether a path is on btrfs.
func Holds(path string) bool {
	var fs unix.Statfs_t
	return unix.Statfs(path, &fs) == nil && uint32(fs.Type) == unix.BTRFS_SUPER_MAGIC
}

// attributes returns those of a file on btrfs, and 0 for any other file.
func attributes(f *os.File) uint32 {
	var fs unix.Statfs_t
	if unix.Fstatfs(int(f.Fd()), &fs) != nil || uint32(fs.Type) != unix.BTRFS_SUPER_MAGIC {
		return 0
	}
	flags, _ := unix.IoctlGetUint32(int(f.Fd()), unix.FS_IOC_GETFLAGS) // btrfs always answers this
	return flags
}
