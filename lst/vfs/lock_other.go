//go:build !unix && !windows

package vfs

import "os"

// lockUnix always fails on this platform. Without a real lock, two writers could share a directory.
func lockUnix(*os.File) error { return ErrNotSupported }
