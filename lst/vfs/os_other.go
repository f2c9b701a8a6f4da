//go:build !linux && !windows

package vfs

import "os"

func openOS(name string, mode int, flag Flag) (File, error) {
	if flag&Direct != 0 {
		return nil, ErrNoDirect
	}
	f, err := os.OpenFile(name, mode, 0o600)
	if err != nil {
		return nil, err
	}
	return &osFile{f: f, fd: -1, block: 1, dsync: flag&DSync != 0}, nil
}

func lockFile(f *os.File) error { return lockUnix(f) }
