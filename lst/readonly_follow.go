package lst

import (
	"errors"
	"time"

	"github.com/btrlog/btrlog/lst/vfs"
)

// A Reader follows a writer by continuing recovery's scan at the last frame that it has seen. It
// does so only while the log has simply grown. In every other case it loads the store anew, so
// only a full recovery ever decides that a store is damaged.

const (
	// followTries is the number of scans before a Reader loads the store anew. A write during a
	// scan can look like damage.
	followTries = 3
	// followBytes limits one scan. Beyond it, the newest snapshot is the shorter way.
	followBytes = 32 << 20
	// wideCheckEvery is how often a Reader checks all of zeroWindow. In between, it checks only
	// cleanWindow, so that frequent polls of a zero-filled file stay cheap.
	wideCheckEvery = time.Second
	// keptBufferBytes is the largest read buffer that a Reader keeps between polls.
	keptBufferBytes = 1 << 20
)

// followOps is the least number of operations that a Reader applies before it loads the store anew.
// A Reader seals no leaves, so only a load frees the slots of new records. Tests change it.
var followOps = 1 << 20

// errReload means that the Reader must load the store anew.
var errReload = errors.New("lst: the log does not continue where the reader stopped")

// frameMark identifies a frame.
type frameMark struct {
	at     pos
	length uint32 // of the body
	crc    uint32
}

func (m frameMark) end() pos { return m.at + frameHeadBytes + pos(m.length) }

// trail is the place up to which a Reader has read the log.
type trail struct {
	frame     frameMark // the last one; what follows it may look like padding and still be written
	head      segHeader // of its segment
	nextIn    uint32    // as in recovery
	snapshot  uint64    // number of the newest snapshot
	floor     uint32
	opsLeft   int       // until the next load
	checked   time.Time // when all of zeroWindow was last found empty
	buf, scan []byte    // as in recovery
}

// newTrail returns the trail after a full recovery, or nil if the next Refresh needs another one.
// The files of a copy may still change anywhere.
func newTrail(rec *recovery, now time.Time) *trail {
	if rec.copied || rec.lastFrame.at == 0 {
		return nil
	}
	t := &trail{floor: 1, opsLeft: max(followOps, int(rec.index.records/8))}
	t.moveOn(rec, now)
	return t
}

// moveOn moves the trail to the end of a scan.
func (t *trail) moveOn(rec *recovery, now time.Time) {
	t.frame, t.nextIn = rec.lastFrame, rec.nextIn
	t.head = rec.segs[t.frame.at.seg()].head
	if rec.root != nil {
		t.snapshot, t.floor = rec.root.number, rec.root.floor
	}
	if rec.torn {
		t.checked = time.Time{} // the tear may lie beyond cleanWindow
	} else if !rec.narrow {
		t.checked = now
	}
}

// follow applies the commits since the last Refresh. After an error, the trail is unusable.
func (r *Reader) follow(t *trail) error {
	start := r.options.Now()
	rec, err := r.scanOn(t, start)
	if err != nil {
		return err
	}
	t.moveOn(rec, start)
	t.opsLeft -= len(rec.ops.ops)
	if t.opsLeft < 0 {
		return errReload
	}
	for n := t.floor; n <= rec.end.seg(); n++ {
		if !rec.exists(n) {
			return errReload
		}
	}

	x := r.index.Load()
	x.files.follow(rec)
	if len(rec.ops.ops) > 0 {
		if x, err = x.derive(&rec.ops); err != nil {
			return err
		}
	}

	rep := rec.report
	rep.Snapshot = t.snapshot
	rep.Segments = int(rec.end.seg()-t.floor) + 1
	rep.ReplayedRecords = rec.ops.since(0)
	rep.Elapsed = r.options.Now().Sub(start)
	r.index.Store(x)
	r.report.Store(rep)
	return nil
}

// scanOn finds the frames that follow the trail.
func (r *Reader) scanOn(t *trail, now time.Time) (rec *recovery, err error) {
	for range followTries {
		rec = &recovery{
			fs: r.options.FS, dir: r.dir, readOnly: true, report: &RecoveryReport{}, deferZeros: true,
			following: true, narrow: now.Sub(t.checked).Abs() < wideCheckEvery,
			lastFrame: t.frame, nextIn: t.nextIn, buf: t.buf, scan: t.scan,
		}
		err = rec.continueAt(t)
		if !errors.As(err, new(*Corruption)) {
			break
		}
	}
	t.scan = rec.scan
	if cap(rec.buf) <= keptBufferBytes {
		t.buf = rec.buf
	}
	return rec, err
}

// continueAt is like run, but starts at the end of a trail and loads no index.
func (r *recovery) continueAt(t *trail) (err error) {
	if err := r.open(); err != nil {
		return err
	}
	if err := r.checkTrail(t); err != nil {
		return err
	}
	if err := r.scanFrom(t.frame.end()); err != nil {
		return err
	}
	for _, s := range r.segs {
		if s.number > t.head.number && s.head.salvaged != 0 && s.head.salvaged != t.head.salvaged {
			return errReload // a salvage changes the state without a batch
		}
	}
	if err := r.checkNext(); err != nil {
		return err
	}
	if r.rootAt != 0 {
		r.root, err = r.readRoot(r.rootAt)
	}
	return err
}

// checkTrail makes sure that the trail's last frame is still part of the store. A restarted writer
// may have cut it off, or the directory may hold other files by now.
func (r *recovery) checkTrail(t *trail) error {
	n := t.frame.at.seg()
	if r.copied || r.check || r.last == nil || r.last.number < n || !r.exists(n) {
		return errReload
	}
	s, err := r.segment(n)
	if err != nil {
		return err
	}
	if !s.link || s.head != t.head || s.size < t.frame.end().off() {
		return errReload
	}
	if r.exists(n + 1) {
		next, err := r.segment(n + 1)
		if err != nil {
			return err
		}
		if next.link && next.prev < t.frame.end() {
			return errReload
		}
	}
	return r.checkFrame(s, t.frame)
}

// checkFrame reads a frame again. Of a large one it reads only the head, because an idle store
// would otherwise cost that much at every poll.
func (r *recovery) checkFrame(s *recSegment, m frameMark) error {
	f, err := r.fs.Open(s.path, vfs.ReadOnly)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()

	whole := m.length <= nearBytes
	b := r.scanBuffer(frameHeadBytes)
	if whole {
		b = r.scanBuffer(frameHeadBytes + int(m.length))
	}
	if got, _ := f.ReadAt(b, m.at.off()); got < len(b) {
		return errReload // which reports the error
	}
	h, ok := readFrameHead(b, m.at, s.head.salt)
	if !ok || h.length != m.length || h.crc != m.crc || whole && !h.bodyOK(b[frameHeadBytes:], m.at, s.head.salt) {
		return errReload
	}
	return nil
}

// frameAppeared reports whether a writer has completed a frame at the offset where the scan has
// just found none. That commit is newer than the Refresh, so the scan may end before it.
func (r *recovery) frameAppeared(s *recSegment, f vfs.File, off int64) bool {
	size, err := f.Size()
	if err != nil {
		return false
	}
	w := &frameReader{f: f, size: size, win: r.buf[:0]}
	_, _, ok, err := w.frame(off, size, s.number, s.head.salt)
	return ok && err == nil
}

// follow adds the segments that a scan has entered, and removes those that the writer has dropped.
// Files below the floor stay while they exist, because older views may read them. All descriptors
// are closed, because a name may belong to another file by now.
func (s *fileSet) follow(rec *recovery) {
	for _, f := range *s.list.Load() {
		if !rec.exists(f.number) {
			s.drop(f.number)
		}
	}
	if rec.end.seg() > rec.from.seg() {
		s.addRange(rec.from.seg()+1, rec.end.seg())
	}
	s.closeAll()
}
