package lst

import (
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/lst/vfs"
)

// Reader provides read-only access to a store. A writer may have the store open at the same time,
// in this or another process. A Reader takes no lock and never modifies the directory.
type Reader struct {
	dir     string
	options Options
	fixed   bool       // stays at one snapshot
	mu      sync.Mutex // one Refresh at a time
	trail   *trail     // nil if the next Refresh must load the store anew; guarded by mu
	closed  atomic.Bool
	index   atomic.Pointer[index]
	report  atomic.Pointer[RecoveryReport]
}

// OpenReadOnly opens the store in dir for reading, at its newest state. It also works on a plain
// copy of the segment files.
func OpenReadOnly(dir string, opt Options) (*Reader, error) {
	opt, err := opt.withDefaults()
	if err != nil {
		return nil, err
	}
	r := &Reader{dir: dir, options: opt}
	if err := r.Refresh(); err != nil {
		return nil, err
	}
	return r, nil
}

const readerTries = 8

// readerAttempts yields once for each attempt to read a directory that a writer may be changing. An
// attempt during which the writer added or dropped files does not count towards readerTries. The
// value says whether the attempt may be the last.
func readerAttempts(fsys vfs.FS, dir string) iter.Seq[bool] {
	return func(yield func(last bool) bool) {
		var before []string
		begin := time.Now()
		for left := readerTries; left > 0 && yield(left == 1); left-- {
			names, _ := fsys.List(dir) // the next attempt reports an error
			if before != nil && !slices.Equal(names, before) && time.Since(begin) < maxWait {
				left++
			}
			before = names
		}
	}
}

// Refresh advances the Reader to the newest state of the store. Existing views keep the old state.
//
// Refresh normally reads only what was written since the last call. It loads the whole index, as
// OpenReadOnly does, if the Reader is far behind, if the directory is a copy, after damage or a
// salvage, and at most once in a million operations to free memory. It does not read older data
// again, so damage there shows only when a view reads it. If damage has left more than 64 KiB of
// zeros in place of the next commit, Refresh may take up to a second to report it.
func (r *Reader) Refresh() error {
	if r.fixed {
		return fmt.Errorf("%w: this reader stays at snapshot %d", ErrInvalid, r.report.Load().Snapshot)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed.Load() {
		return ErrClosed
	}
	if r.trail != nil && r.follow(r.trail) == nil {
		return nil
	}
	r.trail = nil
	return r.load() // if following has failed for a lasting reason, this reports it
}

// load runs a full recovery. Caller holds mu.
func (r *Reader) load() error {
	var err error
	for range readerAttempts(r.options.FS, r.dir) {
		ix := newIndex(newFileSet(r.options.FS, r.dir, r.options.MaxOpenFiles), nil)
		ix.attached, ix.closed = true, &r.closed
		rep := &RecoveryReport{}
		start := r.options.Now()
		rec := &recovery{fs: r.options.FS, dir: r.dir, index: ix, readOnly: true, report: rep, deferZeros: true}
		if err = rec.run(); err == nil {
			rep.Elapsed = r.options.Now().Sub(start)
			if old := r.index.Swap(ix); old != nil {
				old.files.closeAll()
			}
			r.report.Store(rep)
			r.trail = newTrail(rec, start)
			return nil
		}
		ix.files.closeAll()
		// If a writer appends, rolls or drops a segment concurrently, recovery may see what looks
		// like damage or a missing file. Such errors disappear on retry, while real damage
		// persists.
		var c *Corruption
		if !errors.As(err, &c) && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, errDropped) {
			break
		}
	}
	return fmt.Errorf("lst: read-only open of %s: %w", r.dir, err)
}

// View returns a view of the state at the last Refresh.
func (r *Reader) View() View { return View{index: r.index.Load()} }

// Report returns the recovery report of the last Refresh. Its counts of records and bytes cover
// only what that call has read. Unlike Open, Refresh never removes files during recovery.
func (r *Reader) Report() RecoveryReport { return *r.report.Load() }

// Close closes the Reader's files. All of its views then fail with ErrClosed, including views from
// before a Refresh.
func (r *Reader) Close() error {
	r.closed.Store(true)
	r.index.Load().files.close()
	return nil
}
