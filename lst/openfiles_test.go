package lst

import (
	"io"
	"sync/atomic"

	"github.com/btrlog/btrlog/lst/vfs"
)

// openFiles is the file system of the system, and counts what is open: each file and lock is one
// descriptor.
type openFiles struct {
	vfs.FS
	open atomic.Int64
}

func (o *openFiles) Create(name string, flag vfs.Flag) (vfs.File, error) {
	return o.count(o.FS.Create(name, flag))
}

func (o *openFiles) Open(name string, flag vfs.Flag) (vfs.File, error) {
	return o.count(o.FS.Open(name, flag))
}

func (o *openFiles) count(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	o.open.Add(1)
	return countedFile{f, &o.open}, nil
}

func (o *openFiles) Lock(name string) (io.Closer, error) {
	l, err := o.FS.Lock(name)
	if err != nil {
		return nil, err
	}
	o.open.Add(1)
	return countedLock{l, &o.open}, nil
}

type countedLock struct {
	io.Closer
	open *atomic.Int64
}

func (l countedLock) Close() error { return closeCounted(l.Closer, l.open) }

type countedFile struct {
	vfs.File
	open *atomic.Int64
}

func (f countedFile) Close() error { return closeCounted(f.File, f.open) }

// ReadyBytes and Ready are those of the file below, so that the store does with this one what it
// does with that.
func (f countedFile) ReadyBytes(synced bool) int {
	if r, ok := f.File.(vfs.Readier); ok {
		return r.ReadyBytes(synced)
	}
	return 0
}

func (f countedFile) Ready(off int64, n int) error { return f.File.(vfs.Readier).Ready(off, n) }

// closeCounted counts only the first Close. A second one fails and closes nothing.
func closeCounted(c io.Closer, open *atomic.Int64) error {
	err := c.Close()
	if err == nil {
		open.Add(-1)
	}
	return err
}
