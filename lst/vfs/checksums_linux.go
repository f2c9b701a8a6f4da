package vfs

import (
	"os"
	"syscall"

	"github.com/btrlog/btrlog/internal/base/btrfs"
)

// MayLackChecksums implements Checksummer.
func (osFS) MayLackChecksums(dir string) bool { return btrfs.Holds(dir) }

// LacksChecksums implements Checksummer.
func (osFS) LacksChecksums(name string) (bool, error) { return btrfs.LacksChecksums(name) }

// Replace implements Checksummer.
func (osFS) Replace(name, with string) error { return os.Rename(with, name) }

// FreeBytes implements Checksummer.
func (osFS) FreeBytes(dir string) (int64, error) {
	var fs syscall.Statfs_t
	err := syscall.Statfs(dir, &fs)
	return int64(fs.Bavail) * int64(fs.Bsize), os.NewSyscallError("statfs", err)
}
