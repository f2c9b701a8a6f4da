//go:build !linux

package btrfs

import "os"

// EnableChecksums does nothing, because only Linux has btrfs.
func EnableChecksums(*os.File) error { return nil }
