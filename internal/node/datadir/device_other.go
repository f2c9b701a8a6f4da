//go:build !linux

package datadir

import "syscall"

// deviceErrors are the errors by which a device or its file system reports that it has failed.
var deviceErrors = []error{syscall.EIO, syscall.EROFS, syscall.ENODEV, syscall.ENXIO}

// sameDevice cannot tell file systems apart here, so mount points go unnoticed.
func sameDevice(string, string) bool { return true }
