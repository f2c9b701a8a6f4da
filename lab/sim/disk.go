package sim

import (
	"io"
	"slices"

	"github.com/btrlog/btrlog/lst"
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

// writeQueue is a node's vfs.Queue. Each write takes its own time, so they finish in any order. A
// write reaches the disk only when it finishes, or in part when the power fails.
type writeQueue struct {
	node     *node
	flying   []*queuedWrite
	finished []vfs.Result
	slots    []int // of the writes without a result, oldest first
}

type queuedWrite struct {
	slot   int
	file   vfs.File
	data   []byte
	off    int64
	proves *lst.Location // if not nil, the node's lastWrite once this write has finished
}

func (q *writeQueue) Start(slot int, f vfs.File, p []byte, off int64) {
	n, life := q.node, q.node.life
	_ = n.disk.settle() // if the power has failed, the write fails too
	w := &queuedWrite{slot: slot, file: f.(*diskFile).File, data: slices.Clone(p), off: off}
	q.flying, q.slots = append(q.flying, w), append(q.slots, slot)
	n.world.after(n.writeTime(), func() {
		if i := slices.Index(q.flying, w); i >= 0 && n.life == life {
			q.finish(i)
			n.schedule()
		}
	})
}

func (q *writeQueue) finish(i int) {
	n, w := q.node, q.flying[i]
	if q.flying = slices.Delete(q.flying, i, i+1); i > 0 {
		n.world.counters.add(&n.world.counters.ReorderedWrites)
	}
	_, err := w.file.WriteAt(w.data, w.off)
	if err == nil && !n.disk.lie {
		err = w.file.Sync()
	}
	if err == nil && w.proves != nil {
		n.lastWrite = *w.proves
	}
	if n.world.mutant.AckOutOfOrder {
		w.slot = q.slots[0]
	}
	q.slots = slices.DeleteFunc(q.slots, func(slot int) bool { return slot == w.slot })
	q.finished = append(q.finished, vfs.Result{Slot: w.slot, Err: err})
}

// Next cannot let time pass, so a wait finishes some write at once.
func (q *writeQueue) Next(wait bool) (r vfs.Result, ok bool) {
	if len(q.finished) == 0 && wait {
		q.finish(q.node.rng.IntN(len(q.flying)))
	}
	if ok = len(q.finished) > 0; ok {
		r, q.finished = q.finished[0], q.finished[1:]
	}
	return r, ok
}

func (q *writeQueue) Close() error { return nil }

// abandonWrites ends the writes of a dead process. Some never start, and the others are not synced.
func (n *node) abandonWrites() {
	for _, s := range n.shards() {
		if s.writes == nil {
			continue
		}
		for _, w := range s.writes.flying {
			if s.rng.IntN(3) > 0 {
				_, _ = w.file.WriteAt(w.data, w.off) // fails if the power is already gone
			}
		}
		s.writes = nil
	}
}
