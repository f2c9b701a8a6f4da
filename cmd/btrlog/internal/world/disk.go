package world

import (
	"io"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/btrlog/btrlog/lst/vfs"
)

// disk is a disk in memory that can hang.
type disk struct {
	dir string
	mem *vfs.Mem      // replaced while no node runs
	lag time.Duration // of each synced write

	mu     sync.Mutex
	thawed chan struct{} // nil unless the disk hangs
}

func (d *disk) hang() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.thawed == nil {
		d.thawed = make(chan struct{})
	}
}

func (d *disk) thaw() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.thawed != nil {
		close(d.thawed)
		d.thawed = nil
	}
}

// await returns when the disk does not hang.
func (d *disk) await() {
	d.mu.Lock()
	thawed := d.thawed
	d.mu.Unlock()
	if thawed != nil {
		<-thawed
	}
}

// mounts is the file system of one run of a node. Like a frozen file system, a disk that hangs
// still serves reads.
type mounts []mounted

type mounted struct {
	*disk
	files *vfs.Mem // the disk's content for this run
}

func (m mounts) of(name string) mounted {
	for _, d := range m[1:] {
		if name == d.dir || strings.HasPrefix(name, d.dir+string(filepath.Separator)) {
			return d
		}
	}
	return m[0]
}

// changing returns the disk of a name once it takes changes.
func (m mounts) changing(name string) *vfs.Mem {
	d := m.of(name)
	d.await()
	return d.files
}

func (m mounts) MkdirAll(dir string) error           { return m.of(dir).files.MkdirAll(dir) }
func (m mounts) List(dir string) ([]string, error)   { return m.of(dir).files.List(dir) }
func (m mounts) Lock(name string) (io.Closer, error) { return m.of(name).files.Lock(name) }
func (m mounts) Remove(name string) error            { return m.changing(name).Remove(name) }
func (m mounts) SyncDir(dir string) error            { return m.changing(dir).SyncDir(dir) }

func (m mounts) Create(name string, flag vfs.Flag) (vfs.File, error) {
	return m.of(name).wrap(flag)(m.changing(name).Create(name, flag))
}

func (m mounts) Open(name string, flag vfs.Flag) (vfs.File, error) {
	d := m.of(name)
	return d.wrap(flag)(d.files.Open(name, flag))
}

func (d *disk) wrap(flag vfs.Flag) func(vfs.File, error) (vfs.File, error) {
	return func(f vfs.File, err error) (vfs.File, error) {
		if err != nil {
			return nil, err
		}
		return file{File: f, disk: d, synced: flag&vfs.DSync != 0}, nil
	}
}

// sync takes the time of a synced write.
func (d *disk) sync() {
	if d.lag > 0 {
		<-time.After(d.lag)
	}
}

type file struct {
	vfs.File
	disk   *disk
	synced bool // each write is
}

func (f file) WriteAt(p []byte, off int64) (int, error) {
	f.disk.await()
	if f.synced {
		f.disk.sync()
	}
	return f.File.WriteAt(p, off)
}

func (f file) Sync() error {
	f.disk.await()
	f.disk.sync()
	return f.File.Sync()
}
