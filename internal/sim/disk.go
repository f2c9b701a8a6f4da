package sim

import (
	"io"

	"github.com/btrlog/btrlog/lst/vfs"
)

// disk is a vfs.Mem on which a sync takes time. The last sync of a commit stays pending until the
// driver calls settle. A power cut before then keeps a random part of the unsynced data.
//
// On a real disk, the engine would wait for each sync before its next operation. The next operation
// therefore settles the pending sync first, and at most one sync is ever pending.
type disk struct {
	*vfs.Mem
	pending func() error
	// lie makes every sync report success without doing anything (mutant SyncLeftOut).
	lie bool
	// early removes files without waiting for the pending sync, which then stays pending until the
	// next write (mutant UnlinkBeforeSync).
	early   bool
	unlinks bool
	ops     int // modifying operations of the current commit
}

func (d *disk) settle() error {
	if d.unlinks {
		return nil
	}
	f := d.pending
	d.pending = nil
	if f == nil || d.lie {
		return nil
	}
	return f()
}

// hold settles the pending sync and makes f the new pending sync.
func (d *disk) hold(f func() error) error {
	d.ops++
	if err := d.settle(); err != nil {
		return err
	}
	d.pending = f
	return nil
}

func (d *disk) Create(name string, flag vfs.Flag) (vfs.File, error) {
	d.ops++
	if err := d.settle(); err != nil {
		return nil, err
	}
	f, err := d.Mem.Create(name, flag&^vfs.DSync)
	if err != nil {
		return nil, err
	}
	return &diskFile{f, d, flag}, nil
}

func (d *disk) Open(name string, flag vfs.Flag) (vfs.File, error) {
	f, err := d.Mem.Open(name, flag&^vfs.DSync)
	if err != nil {
		return nil, err
	}
	return &diskFile{f, d, flag}, nil
}

func (d *disk) Remove(name string) error {
	d.ops++
	if d.early {
		d.unlinks = true
		return d.Mem.Remove(name)
	}
	if err := d.settle(); err != nil {
		return err
	}
	return d.Mem.Remove(name)
}

func (d *disk) SyncDir(dir string) error {
	if d.unlinks {
		return d.Mem.SyncDir(dir)
	}
	return d.hold(func() error { return d.Mem.SyncDir(dir) })
}

func (d *disk) Lock(name string) (io.Closer, error) { return d.Mem.Lock(name) }

type diskFile struct {
	vfs.File
	disk *disk
	flag vfs.Flag
}

func (f *diskFile) WriteAt(p []byte, off int64) (int, error) {
	f.disk.ops++
	f.disk.unlinks = false
	if err := f.disk.settle(); err != nil {
		return 0, err
	}
	n, err := f.File.WriteAt(p, off)
	if err == nil && f.flag&vfs.DSync != 0 {
		// O_DSYNC forces only this write. Syncing the whole file is equivalent, because such a file
		// has no other unsynced writes.
		err = f.disk.hold(f.File.Sync)
	}
	return n, err
}

func (f *diskFile) Sync() error { return f.disk.hold(f.File.Sync) }

func (f *diskFile) Allocate(size int64) error {
	f.disk.ops++
	return f.File.Allocate(size)
}
