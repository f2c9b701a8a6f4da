package mount

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
)

const (
	historyName = ".history"
	// historyIno is the inode number of .history. Everything below it has a higher number.
	historyIno = 1 << 62
	// maxHistory limits the number of files under .history, and with it the daemon's memory.
	maxHistory = 100_000
	// maxRebuilds limits concurrent scans of the log. Each one reads up to 64 MiB ahead.
	maxRebuilds = 1
)

// history lists the files under .history.
type history struct {
	NextIno uint64
	Files   []uint64 // oldest first; includes files that were replaced since
	Count   int
	// Since is the latest time at which a file was removed that has expired.
	Since int64
}

// past says how to rebuild a file under .history: replay the records of inode Ino whose LSNs lie
// between the fields From and To. If From is a cut, begin with the file in that checkpoint.
type past struct {
	Ino, From, To uint64
	content       *rebuilt // nil unless the file is open
}

// rebuilt is the content of an open file under .history. It is kept outside the cache, so that a
// reader cannot use up the space that the database needs.
type rebuilt struct {
	done   chan struct{} // closed when file and err are set
	file   *os.File
	err    error
	cancel context.CancelFunc
}

// remember adds the present content of f to the history, in place of an earlier file of that path.
func (t *tree) remember(dir *inode, name string, f *inode, from uint64) {
	from = max(from, t.lastCheckpoint().LSN)
	// Even an expired file replaces the earlier one. Otherwise a reader would mistake the earlier
	// file for the latest.
	old := t.addToHistory(t.historyDir(dir), name, f)
	old.Size, old.Past = f.Size, &past{Ino: f.Ino, From: from, To: f.Written}
	h := &t.History
	h.Files, h.Count = append(h.Files, old.Ino), h.Count+1
	if from < t.historyStart() {
		t.forget(old)
	}
	for ; h.Count > maxHistory; h.Files = h.Files[1:] {
		if oldest := t.Inodes[h.Files[0]]; oldest != nil && oldest.Nlink > 0 {
			t.forget(oldest)
		}
	}
	if len(h.Files) > 2*maxHistory {
		t.expireHistory()
	}
}

func (t *tree) historyStart() uint64 { return t.Marks[0].LSN }

// historyDir returns the directory under .history that has the same path as dir.
func (t *tree) historyDir(dir *inode) *inode {
	if dir.Ino == rootIno {
		return t.Inodes[historyIno]
	}
	parent := t.historyDir(t.Inodes[dir.Parent])
	if old := t.child(parent, dir.Name); old != nil && old.isDir() {
		old.follow(dir)
		return old
	}
	return t.addToHistory(parent, dir.Name, dir)
}

// follow gives a directory under .history the attributes of the live one at its path, so that a
// database finds its files there. Other users never gain the right to list it.
func (old *inode) follow(live *inode) {
	hidden := ^old.Attrs.Mode & (syscall.S_IRGRP | syscall.S_IROTH)
	if old.Attrs.GID != live.Attrs.GID && hidden&syscall.S_IROTH != 0 {
		hidden |= syscall.S_IRGRP
	}
	old.Attrs = live.Attrs
	old.Attrs.Mode &^= hidden
}

// pastMode returns the mode that a file under .history shows. Its own mode says too little, because
// a directory may have been what kept it private, and the file may have become private under its
// next name. So only its owner may read it, and not even that user if the file has been given away.
func (t *tree) pastMode(f *inode) uint32 {
	mode := f.Attrs.Mode &^ (syscall.S_IRWXG | syscall.S_IRWXO | syscall.S_ISUID | syscall.S_ISGID)
	if live := t.Inodes[f.Past.Ino]; live != nil && live.Attrs.UID != f.Attrs.UID {
		mode &^= syscall.S_IRWXU
	}
	return mode
}

// findHistoryDir is like historyDir, but changes nothing. It returns nil if there is none.
func (t *tree) findHistoryDir(dir *inode) *inode {
	if dir.Ino == rootIno {
		return t.Inodes[historyIno]
	}
	if parent := t.findHistoryDir(t.Inodes[dir.Parent]); parent != nil {
		if old := t.child(parent, dir.Name); old != nil && old.isDir() {
			return old
		}
	}
	return nil
}

func (t *tree) addToHistory(dir *inode, name string, like *inode) *inode {
	if t.child(dir, name) != nil {
		t.forgetAll(dir, name)
	}
	f := &inode{Ino: t.History.NextIno, Attrs: like.Attrs, Ctime: like.Ctime, Parent: dir.Ino, Name: name}
	t.History.NextIno++
	t.Inodes[f.Ino] = f
	t.attach(dir, name, f)
	return f
}

// forgetAll removes a name under .history, with everything below it.
func (t *tree) forgetAll(dir *inode, name string) {
	f := t.child(dir, name)
	for below := range f.Entries {
		t.forgetAll(f, below)
	}
	if f.Past != nil {
		t.History.Count--
	}
	t.dropIfUnused(t.detach(dir, name))
}

// forget removes a file under .history, and the directories that become empty.
func (t *tree) forget(f *inode) {
	t.History.Since = max(t.History.Since, f.Ctime)
	for f.Ino != historyIno && len(f.Entries) == 0 {
		dir := t.Inodes[f.Parent]
		t.forgetAll(dir, f.Name)
		f = dir
	}
}

// expireHistory removes the files that need records before the first snapshot.
func (t *tree) expireHistory() {
	t.History.Files = slices.DeleteFunc(t.History.Files, func(ino uint64) bool {
		f := t.Inodes[ino]
		if f != nil && f.Nlink > 0 && f.Past.From < t.historyStart() {
			t.forget(f)
		}
		return f == nil || f.Nlink == 0
	})
}

// historyFile returns the content of an open file under .history. The first call starts to rebuild
// it. The call waits while the log cannot be read: a database that restores its log would mistake
// an error for the end of that log.
func (v *volume) historyFile(caller uint32, f *inode) (*os.File, syscall.Errno) {
	v.mu.Lock()
	c := f.Past.content
	if c == nil && f.Past.From < v.tree.historyStart() { // It has expired since it was opened.
		v.mu.Unlock()
		return nil, syscall.EIO
	}
	if c == nil {
		ctx, cancel := context.WithCancel(v.ctx)
		c = &rebuilt{done: make(chan struct{}), cancel: cancel}
		f.Past.content = c
		var base manifestName
		if m := v.tree.markAt(f.Past.From); m != nil {
			base = m.Checkpoint.Manifest
		}
		go func(p past, size uint64, name string) {
			defer close(c.done)
			if c.file, c.err = v.rebuild(ctx, p, base, size); c.err != nil && ctx.Err() == nil {
				v.logger.Error("cannot read a file under "+historyName, "name", name, "error", c.err)
			}
		}(*f.Past, f.Size, f.Name)
	}
	v.mu.Unlock()
	switch errno := v.waitFor(caller, c.done); {
	case errno != 0:
		return nil, errno
	case errors.Is(c.err, syscall.ENOSPC):
		return nil, syscall.ENOSPC
	case c.err != nil:
		return nil, syscall.EIO
	}
	return c.file, 0
}

// release ends the rebuilding and frees the space.
func (c *rebuilt) release() {
	c.cancel()
	if <-c.done; c.file != nil {
		_ = c.file.Close() // The file has no name, and nothing in it must be kept.
	}
}

// rebuild replays the records of one file into a new local file.
func (v *volume) rebuild(ctx context.Context, p past, base manifestName, size uint64) (*os.File, error) {
	select {
	case v.rebuilds <- struct{}{}:
		defer func() { <-v.rebuilds }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	defer collectEagerly()()
	out, err := unnamedFile(v.cacheDir)
	if err != nil {
		return nil, err
	}
	if base.Cut != 0 {
		if err := v.objects.copyFile(ctx, out, base, p.Ino); err != nil {
			return nil, errors.Join(err, out.Close())
		}
	}
	scratch := make([]byte, maxPiece)
	for next := p.From; next <= p.To; {
		var r record
		for rec, scanErr := range v.reader.Scan(ctx, btrlog.LSN(next), btrlog.LSN(p.To)) {
			// A record that does not decode is a foreign one that the replay has skipped.
			if err = scanErr; err == nil && r.decode(rec.Data) == nil && r.ino == p.Ino {
				err = replayInto(out, &r, scratch)
			}
			if err != nil {
				break
			}
			next++
		}
		// ErrNotFound means that the last records are not committed yet.
		if isPassing(err) || errors.Is(err, btrlog.ErrNotFound) {
			v.warn("a reader of "+historyName+" waits for the log", err)
			err = retry.Sleep(ctx, beatInterval)
		}
		if err != nil {
			return nil, errors.Join(fmt.Errorf("LSN %d: %w", next, err), out.Close())
		}
	}
	if err := out.Truncate(int64(size)); err != nil {
		return nil, errors.Join(err, out.Close())
	}
	return out, nil
}

func replayInto(out *os.File, r *record, scratch []byte) error {
	switch r.kind {
	case kindWrite, kindCarry:
		return eachPiece(r.body, scratch, func(offset uint64, data []byte) error {
			_, err := out.WriteAt(data, int64(offset))
			return err
		})
	case kindAttr:
		return out.Truncate(int64(r.size))
	case kindZero:
		const punch = unix.FALLOC_FL_PUNCH_HOLE | unix.FALLOC_FL_KEEP_SIZE
		if unix.Fallocate(int(out.Fd()), punch, int64(r.offset), int64(r.length)) == nil {
			return nil
		}
		for done := uint64(0); done < r.length; done += maxPiece {
			if _, err := out.WriteAt(zeros[:min(r.length-done, maxPiece)], int64(r.offset+done)); err != nil {
				return err
			}
		}
	}
	return nil
}
