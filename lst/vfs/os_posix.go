//go:build !windows

package vfs

import "os"

func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	err = d.Sync()
	if cerr := d.Close(); err == nil {
		err = cerr
	}
	return err
}

// classify returns err unchanged, because POSIX errors already match those that FS documents.
func classify(err error) error { return err }
