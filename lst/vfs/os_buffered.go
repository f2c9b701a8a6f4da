//go:build !linux

package vfs

import "os"

// On systems other than Linux, all I/O goes through package os and the page cache.

// dataSync uses FlushFileBuffers on Windows and F_FULLFSYNC on macOS. A plain fsync on macOS leaves
// the data in the device's cache.
func dataSync(f *os.File) error { return classify(f.Sync()) }

// allocate reserves nothing. Windows and macOS release space beyond the end of a file when the file
// is closed.
func allocate(*os.File, int64) error { return ErrNotSupported }

func (o *osFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := o.f.ReadAt(p, off)
	return n, classify(err)
}

// WriteAt emulates O_DSYNC with a sync after the write. O_SYNC on macOS and FILE_FLAG_WRITE_THROUGH
// on Windows would be faster. However, both may leave the data in the device's cache, where a power
// failure loses it.
func (o *osFile) WriteAt(p []byte, off int64) (int, error) {
	n, err := o.f.WriteAt(p, off)
	if err == nil && o.dsync {
		err = o.f.Sync()
	}
	return n, classify(err)
}
