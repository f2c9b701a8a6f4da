package lst

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/btrlog/btrlog/lst/vfs"
)

// PointInTime describes a snapshot that Reader.At can open. The snapshot is still on disk, and so
// are all records that were live when the snapshot was completed.
type PointInTime struct {
	Number   uint64   // counts up from 1
	At       Location // position of the root frame; the snapshot includes all earlier batches
	Base     bool     // true for a full snapshot, false for a delta
	UnixMS   int64    // start time, by the writer's clock
	Records  uint64   // records in the store at that time
	Floor    uint32   // the lowest segment that it needs
	Pieces   int
	Bytes    int64 // size of the snapshot's own index data
	replayed pos
}

// Snapshots lists the snapshots on disk, newest first, up to the given limit. A limit of 0 lists
// all of them. A base snapshot has no link to its predecessor, so Snapshots must search for that
// predecessor. Each search scans about as much data as is written between two snapshots.
func (r *Reader) Snapshots(limit int) ([]PointInTime, error) {
	var out []PointInTime
	err := r.eachRoot(func(root *rootInfo) bool {
		out = append(out, PointInTime{
			Number:   root.number,
			At:       Location{root.at.seg(), root.at.off(), root.length},
			Base:     root.base,
			UnixMS:   root.unixMS,
			Records:  root.records,
			Floor:    root.floor,
			Pieces:   len(root.pieces),
			Bytes:    root.bytes,
			replayed: root.replay,
		})
		return limit == 0 || len(out) < limit
	})
	if err != nil {
		return nil, fmt.Errorf("lst: snapshots of %s: %w", r.dir, err)
	}
	return out, nil
}

// At returns a Reader that shows the store as it was when the given snapshot finished. That state
// consists of exactly the batches before the snapshot's root frame. The new Reader cannot be
// refreshed and must be closed separately. At returns ErrNotFound if the snapshot is no longer on
// disk. The writer may still drop the snapshot's segments, in which case reads fail with
// ErrTrimmed.
func (r *Reader) At(number uint64) (*Reader, error) {
	var found *rootInfo
	err := r.eachRoot(func(root *rootInfo) bool {
		if root.number == number {
			found = root
		}
		return found == nil && root.number > number
	})
	if err == nil && found == nil {
		err = ErrNotFound
	}
	if err != nil {
		return nil, fmt.Errorf("lst: snapshot %d of %s: %w", number, r.dir, err)
	}
	at := &Reader{dir: r.dir, options: r.options, fixed: true}
	ix := newIndex(newFileSet(r.options.FS, r.dir, r.options.MaxOpenFiles), nil)
	ix.attached, ix.closed = true, &at.closed
	rep := &RecoveryReport{}
	rec := &recovery{fs: r.options.FS, dir: r.dir, index: ix, readOnly: true, report: rep}
	if err := rec.loadAsOf(found); err != nil {
		ix.files.closeAll()
		now := recovery{fs: r.options.FS, dir: r.dir}
		if now.list() == nil && !now.exists(found.floor) {
			err = ErrNotFound // not damage: the segments were dropped during the read
		}
		return nil, fmt.Errorf("lst: snapshot %d of %s: %w", number, r.dir, err)
	}
	at.index.Store(ix)
	at.report.Store(rep)
	return at, nil
}

// loadAsOf loads the state as of a durable or verified snapshot. It reads the snapshot's pieces and
// replays the batches between its start and its root.
func (r *recovery) loadAsOf(root *rootInfo) error {
	if err := r.list(); err != nil {
		return err
	}
	last, err := r.segment(root.at.seg())
	if err != nil {
		return err
	}
	r.last, r.root, r.end, r.from = last, root, root.at, root.replay
	r.report.Snapshot = root.number
	r.ops.reset()
	for n := root.replay.seg(); n <= root.at.seg(); n++ {
		if err := r.walkPart(n, root); err != nil {
			return err
		}
	}
	for n := root.floor; n <= r.end.seg(); n++ {
		if !r.exists(n) {
			return r.missing(n, "the snapshot needs it")
		}
	}
	r.index.files.addRange(root.floor, r.end.seg())
	r.report.ReplayedRecords = r.ops.since(root.replay)
	if err := r.loadSnapshot(); err != nil {
		return err
	}
	r.ops.apply(r.index)
	r.report.Segments = len(*r.index.files.list.Load())
	if r.index.broken != nil {
		return r.index.broken
	}
	return r.index.damage
}

// walkPart reads the batches of segment n that lie between a snapshot's start and its root.
func (r *recovery) walkPart(n uint32, root *rootInfo) error {
	s, err := r.segment(n)
	if err != nil {
		return err
	}
	if s.reason != "" {
		return &Corruption{File: s.path, Reason: s.reason}
	}
	off, limit := int64(s.head.dataStart), root.at.off()
	if n == root.replay.seg() {
		off = max(off, root.replay.off())
	}
	if n < root.at.seg() {
		next, err := r.segment(n + 1)
		if err != nil {
			return err
		}
		if !next.link || next.prev.seg() != n {
			return &Corruption{File: next.path, Offset: int64(next.head.dataStart), Reason: "link frame is damaged"}
		}
		limit = next.prev.off()
	}
	end, err := r.walk(s, off, limit, func(h frameHead, body []byte, at pos) error {
		if h.kind != kindBatch {
			return nil
		}
		if err := r.ops.batch(body, at+frameHeadBytes); err != nil {
			return r.corrupt(at, err.Error())
		}
		return nil
	})
	if err == nil && end < limit {
		err = &Corruption{File: s.path, Offset: end, Reason: "no valid frame in data that a snapshot needs"}
	}
	return err
}

// eachRoot visits the complete snapshots that are currently on disk, from newest to oldest.
func (r *Reader) eachRoot(fn func(*rootInfo) bool) error {
	var err error
	for range readerAttempts(r.options.FS, r.dir) {
		rec := &recovery{
			fs:         r.options.FS,
			dir:        r.dir,
			index:      newIndex(newFileSet(r.options.FS, r.dir, 1), nil),
			readOnly:   true,
			report:     &RecoveryReport{},
			lazy:       true,
			deferZeros: true,
		}
		if err = rec.run(); err == nil {
			if rec.root == nil {
				return nil
			}
			return rec.roots(fn)
		}
		// As in Refresh, a concurrent writer may have rolled or dropped a segment.
		var c *Corruption
		if !errors.As(err, &c) && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, errDropped) {
			break
		}
	}
	return err
}

func (r *recovery) roots(fn func(*rootInfo) bool) error {
	first := r.numbers[0]
	for root := r.root; root != nil; {
		// All records that were live at that time must still exist.
		if root.floor < first || !fn(root) {
			return nil
		}
		var err error
		var next *rootInfo
		if root.prev != 0 {
			if root.prev.seg() < first {
				return nil
			}
			next, err = r.readRoot(root.prev)
		} else {
			next, err = r.rootBefore(root.at)
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil // dropped during the search
		}
		if err != nil {
			return err
		}
		root = next
	}
	return nil
}

// unnamedRoot searches for the newest root before a position. It is used if the root named by the
// last segment's link is gone. This happens when the link was written while a newer snapshot was
// being synced. The old root's segment was then dropped as soon as the new snapshot was durable.
func (r *recovery) unnamedRoot(before pos) (*rootInfo, error) {
	if at := r.last.root; at == 0 || r.exists(at.seg()) || !r.exists(before.seg()) {
		return nil, nil
	}
	return r.rootBefore(before)
}

// rootBefore returns the last root before the given position, searching earlier segments too. It
// returns nil if there is none.
func (r *recovery) rootBefore(at pos) (*rootInfo, error) {
	for n, hi := at.seg(), at.off(); ; n-- {
		s, err := r.segment(n)
		if err != nil {
			return nil, err
		}
		f, err := r.fs.Open(s.path, vfs.ReadOnly)
		if err != nil {
			return nil, err
		}
		root, err := r.lastRoot(s, f, hi)
		f.Close()
		if root != nil || err != nil {
			return root, err
		}
		if !s.link || s.prev == 0 || !r.exists(n-1) {
			return nil, nil
		}
		hi = s.prev.off()
	}
}

// lastRoot looks for the last root frame of s that begins before hi.
func (r *recovery) lastRoot(s *recSegment, f vfs.File, hi int64) (*rootInfo, error) {
	low := int64(s.head.dataStart)
	mark := []byte{byte(kindRoot), s.head.version}
	var found []int
	step := int64(nearBytes) // after a Close, the root is near the end
	for top := hi; hi > low; {
		if top-hi >= 4*nearBytes {
			step = 1 << 20
		}
		lo := max(low, hi-step)
		win := r.scanBuffer(int(step) + frameHeadBytes)[:min(hi+frameHeadBytes-1, s.size)-lo]
		n, err := f.ReadAt(win, lo)
		if err != nil && !errors.Is(err, io.EOF) {
			return nil, err
		}
		// Search forwards, which is fast, and then try the matches in reverse order.
		found = found[:0]
		for off := 0; ; {
			i := bytes.Index(win[off:n], mark)
			if i < 0 {
				break
			}
			found = append(found, off+i)
			off += i + 1
		}
		for k := len(found) - 1; k >= 0; k-- {
			at := lo + int64(found[k])
			if at >= hi {
				continue
			}
			root, err := r.rootIn(s, win[found[k]:n], at)
			if root != nil || err != nil {
				return root, err
			}
		}
		hi = lo
	}
	return nil, nil
}

// newestRoot returns the newest root frame in the last segment that begins before the given offset,
// or nil. A root frame alone does not prove that its snapshot is complete.
func (r *recovery) newestRoot(before int64) (*rootInfo, error) {
	s := r.last
	f, err := r.fs.Open(s.path, vfs.ReadOnly)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return r.lastRoot(s, f, before)
}

// rootIn returns the root frame at off, or nil if there is none. b contains the bytes at off.
func (r *recovery) rootIn(s *recSegment, b []byte, off int64) (*rootInfo, error) {
	at := mkpos(s.number, off)
	if len(b) < frameHeadBytes {
		return nil, nil
	}
	h, ok := readFrameHead(b, at, s.head.salt)
	if !ok || h.kind != kindRoot || off+frameHeadBytes+int64(h.length) > s.size {
		return nil, nil
	}
	root, err := r.readRoot(at)
	var c *Corruption
	if errors.As(err, &c) {
		return nil, nil // possibly torn; the forward scan decides
	}
	return root, err
}

// guessEnd returns the offset in the last segment at which the backward search for a root starts.
// For a growing file, that is its end. For a zero-filled file, it is the end of the data, to within
// 128 KiB. A payload with that many zeros in a row can make the result too low; see findLog.
func (r *recovery) guessEnd() (int64, error) {
	const step, page = 128 << 10, 4096
	s := r.last
	if s.size < step {
		return s.size, nil
	}
	f, err := r.fs.Open(s.path, vfs.ReadOnly)
	if err != nil {
		return 0, err
	}
	defer func() { _ = f.Close() }()
	if s.head.flags&flagZeroed == 0 {
		// The file ends in zeros if it was rebuilt from an older file.
		if _, zero, err := r.zeros(f, s.size-page, s.size); err != nil || !zero {
			return s.size, err
		}
	}
	steps := (s.size + step - 1) / step
	used, free := int64(0), steps // the step at used holds data
	for _, probe := range [...]int64{page, step} {
		for free = steps; used+1 < free; {
			mid := (used + free) / 2
			_, zero, err := r.zeros(f, mid*step, mid*step+probe)
			switch {
			case err != nil:
				return 0, err
			case zero:
				free = mid
			default:
				used = mid
			}
		}
		// An empty page may be part of a record. If data follows it, search on with wide probes.
		if _, zero, err := r.zeros(f, free*step, min(s.size, (free+1)*step)); err != nil || zero {
			return min(s.size, free*step), err
		}
		used = free
	}
	return s.size, nil
}
