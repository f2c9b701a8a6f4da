package lst

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sort"

	"github.com/btrlog/btrlog/lst/vfs"
)

// recovery finds the end of the log and rebuilds the index. A frame's claim is the position up to
// which the store was durable when the frame was written. The steps are:
//
//  1. Find the last used segment, which is the newest one with a link frame. The link has a claim
//     and names a durable snapshot. Search the segment backwards for the newest root frame. That
//     root also has a claim, and is at most one snapshot interval from the end.
//  2. Scan the frames from that claim or from the snapshot's replay position, whichever is lower,
//     and remember the batches. The log ends at the first position without a valid frame. If only
//     zeros follow, the end is clean. Otherwise the end is a tear. If a later frame has a claim
//     above the tear, durable data is damaged, and recovery fails. It also fails if no power
//     failure can have left those bytes (recover_tear.go). Otherwise the tail is cut off. If the
//     root from step 1 lies after the tear, it is not part of the store. In that case, scan again
//     from the last root before the tear, or from the link's claim if there is no such root. The
//     link alone is not enough, because the snapshot that it names may have been dropped once a
//     newer one was durable.
//  3. Choose the newest root found by the scan, or else the root that the link names. This snapshot
//     is complete, because the data before the claim is durable and the data after it was just
//     verified (T4).
//  4. Replay the batches from the start of the snapshot to the end of the log. Load the snapshot's
//     pieces either now or on demand (coldState).
//  5. Sync the scanned data. Only then remove the files below the snapshot's floor, the segments
//     after a tear, and unused files. If the files were removed first, a power failure could
//     destroy both the old and the new index.
//  6. Never append after a tear. Continue in the next segment, whose link records where the torn
//     segment ends (LC1). If the disk has no space for that segment, erase the tear instead.
type recovery struct {
	fs       vfs.FS
	dir      string
	index    *index
	files    *fileSet // shared with the store's readers; nil until the store is open
	readOnly bool
	report   *RecoveryReport

	numbers  []uint32
	segs     map[uint32]*recSegment
	last     *recSegment // newest segment with a link
	end      pos         // end of the store
	torn     bool
	root     *rootInfo // the snapshot
	rootAt   pos       // newest root found by the scan
	from     pos       // start of the scan
	claimed  pos       // highest claim before the end
	ops      replayOps // operations found by the scan
	chain    []*rootInfo
	buf      []byte
	scan     []byte // see scanBuffer
	top      uint32 // after a salvage, the next segment follows this one
	existing bool   // Options.Existing
	check    bool   // the previous process found damage after Open had returned
	partial  bool   // a backup is verifying its incomplete copy
	lazy     bool   // load the snapshot on demand
	// deferZeros postpones checking that the part of a preallocated file beyond zeroWindow is all
	// zeros. unchecked maps each such segment to the start of its unchecked part.
	deferZeros   bool
	unchecked    map[uint32]int64
	copied       bool   // see isCopy
	framesEnd    pos    // end of the last frame that the scan has found, without its padding
	closeRootEnd pos    // end of the newest root, if Close wrote it
	clean        bool   // nothing was written after that root
	nextIn       uint32 // the newest scanned segment that names its successor
	gap          *gap   // of a copy; see hideGap
	gapSearch    int64  // the bytes that hideGap has read
	keepsGap     bool   // Options.Salvage: a gap counts as damage, so that the frames behind it are kept

	lastFrame frameMark // the last one that the scan has found
	following bool      // a Reader continues its last scan; see readonly_follow.go
	narrow    bool      // check only cleanWindow after the end
}

type recSegment struct {
	number uint32
	path   string
	head   segHeader
	reason string // why the header is invalid
	link   bool
	prev   pos
	root   pos
	claim  pos
	size   int64
	blank  bool // valid header, followed only by zeros
	aside  bool // created by salvage and has no commit, so it is ignored
}

// open lists the directory and reads headers and links from the newest segment backwards. It stops
// at the first used segment.
func (r *recovery) open() error {
	if err := r.list(); err != nil {
		return err
	}
	if err := r.hideGap(); err != nil {
		return err
	}
	for i := len(r.numbers) - 1; i >= 0 && r.last == nil; i-- {
		s, err := r.segment(r.numbers[i])
		if err != nil {
			return err
		}
		if s.link {
			r.last = s
		}
	}
	return r.setAside()
}

// list reads the directory.
func (r *recovery) list() error {
	names, err := r.fs.List(r.dir)
	if err != nil {
		return err
	}
	for _, name := range names {
		if n, ok := parseSegmentName(name); ok {
			r.numbers = append(r.numbers, n)
		}
		if name == incompleteName && !r.partial {
			return fmt.Errorf("%w: %s holds a backup that is still running or was interrupted; "+
				"wait for it, or make a new backup in another directory", ErrInvalid, r.dir)
		}
		r.check = r.check || name == checkName
	}
	r.copied = r.copied || isCopy(names)
	r.segs = map[uint32]*recSegment{}
	return nil
}

func (r *recovery) exists(n uint32) bool {
	i := sort.Search(len(r.numbers), func(i int) bool { return r.numbers[i] >= n })
	return i < len(r.numbers) && r.numbers[i] == n
}

// segment reads a segment's header and link frame.
func (r *recovery) segment(n uint32) (*recSegment, error) {
	if s := r.segs[n]; s != nil {
		return s, nil
	}
	s := &recSegment{number: n, path: segmentPath(r.dir, n)}
	f, err := r.fs.Open(s.path, vfs.ReadOnly)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if s.size, err = f.Size(); err != nil {
		return nil, err
	}
	var b [headerBytes]byte
	got, err := f.ReadAt(b[:], 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	s.head, s.reason = decodeHeader(b[:got], n)
	r.segs[n] = s
	if s.reason != "" {
		return s, r.neverUsed(s, f)
	}
	if err := r.readLink(s, f); err != nil {
		return nil, err
	}
	if s.link && s.head.flags&flagZeroed != 0 && s.size < int64(s.head.size) {
		// The file's length was durable before the file was used.
		return nil, &Corruption{
			File:   s.path,
			Offset: s.size,
			Reason: fmt.Sprintf("file is cut off: it was created with %d bytes", s.head.size),
		}
	}
	return s, nil
}

// readLink reads the first frame of a segment.
func (r *recovery) readLink(s *recSegment, f vfs.File) error {
	var lb [frameHeadBytes + 16]byte
	at := mkpos(s.number, int64(s.head.dataStart))
	if got, err := f.ReadAt(lb[:], at.off()); got < len(lb) {
		if errors.Is(err, io.EOF) {
			err = nil
		}
		return err
	}
	h, ok := readFrameHead(lb[:], at, s.head.salt)
	if ok && h.kind == kindLink && h.length == 16 && h.bodyOK(lb[frameHeadBytes:], at, s.head.salt) {
		s.link, s.claim = true, h.claim
		s.prev = pos(binary.LittleEndian.Uint64(lb[frameHeadBytes:]))
		s.root = pos(binary.LittleEndian.Uint64(lb[frameHeadBytes+8:]))
	}
	return nil
}

// neverUsed accepts a segment without a valid header only if the rest of the file is zero. The
// header is durable before any frame is written (LC5, LC6).
func (r *recovery) neverUsed(s *recSegment, f vfs.File) error {
	off, zero, err := r.zeros(f, headerBytes, s.size)
	if err != nil {
		return err
	}
	if !zero && s.head.version > formatVersion {
		// This is no Corruption, because a salvage would give up records that are intact.
		return fmt.Errorf("lst: %s: %s; open the store with the later release that wrote it", s.path, s.reason)
	}
	if !zero {
		return &Corruption{
			File:   s.path,
			Offset: 0,
			Reason: fmt.Sprintf("%s, but there is data at offset %d", s.reason, off),
		}
	}
	return nil
}

// zeros reports whether [from, to) of the file is all zero. If not, it returns the offset of the
// first nonzero byte.
func (r *recovery) zeros(f vfs.File, from, to int64) (int64, bool, error) {
	b := r.scanBuffer(int(min(256<<10, max(0, to-from))))
	for from < to {
		n, err := f.ReadAt(b[:min(int64(len(b)), to-from)], from)
		if err != nil && !errors.Is(err, io.EOF) {
			return from, false, err
		}
		if i := firstByte(b[:n]); i < n {
			return from + int64(i), false, nil
		}
		if n == 0 {
			return from, true, nil
		}
		from += int64(n)
	}
	return from, true, nil
}

// walk visits the frames of s in [off, limit) and skips block padding. It stops at the first offset
// without a valid frame and returns that offset.
func (r *recovery) walk(
	s *recSegment, off, limit int64, fn func(h frameHead, body []byte, at pos) error,
) (int64, error) {
	f, err := r.fs.Open(s.path, vfs.ReadOnly)
	if err != nil {
		return off, err
	}
	defer f.Close()
	limit = min(limit, s.size)
	w := &frameReader{f: f, size: limit, win: r.buf[:0]}
	defer func() { r.buf = w.win }()
	block := int64(s.head.block)
	skipped := int64(0) // where the padding before off begins
	for off < limit {
		h, body, ok, err := w.frame(off, limit, s.number, s.head.salt)
		if err != nil {
			return off, err
		}
		if ok && skipped != 0 && r.readOnly {
			// A read beside a write may have shown zeros in place of that write's last frames.
			_, padding, err := r.zeros(f, skipped, skipped+1)
			if err != nil {
				return off, err
			}
			if !padding {
				off, skipped, w.win = skipped, 0, w.win[:0]
				continue
			}
		}
		if ok {
			skipped = 0
			r.report.ReplayedBytes += frameHeadBytes + int64(len(body))
			if err := fn(h, body, mkpos(s.number, off)); err != nil {
				return off, err
			}
			off += frameHeadBytes + int64(h.length)
			continue
		}
		next := min(alignUp(off, block), limit)
		if next == off {
			return off, nil
		}
		pad, err := w.bytes(off, int(next-off))
		if err != nil {
			return off, err
		}
		for _, c := range pad {
			if c != 0 {
				return off, nil
			}
		}
		skipped, off = off, next
	}
	return off, nil
}

// findEnd performs steps 2 and 3. It starts from root, or from the last segment's link if root is
// nil.
func (r *recovery) findEnd(root *rootInfo) error {
	start := r.last.claim
	r.claimed = 0
	first := r.numbers[0]
	r.closeRootEnd = 0
	r.rootAt = r.last.root
	if root == nil && r.rootAt != 0 {
		var err error
		if root, err = r.readRoot(r.rootAt); err != nil {
			return err
		}
		start = min(start, root.replay)
	} else if root != nil {
		start, r.rootAt, r.claimed = min(root.claim, root.replay), root.at, root.claim
		if start == root.at { // Close wrote it: see close.go
			start += pos(root.length)
			r.closeRootEnd = start
		}
	} else {
		start = mkpos(first, 0)
	}
	if start.seg() < first {
		start = mkpos(first, 0)
	}
	r.nextIn, r.lastFrame = 0, frameMark{}
	if r.closeRootEnd != 0 {
		r.lastFrame = frameMark{root.at, uint32(root.length - frameHeadBytes), root.crc}
		if root.next {
			r.nextIn = root.at.seg()
		}
	}
	return r.scanFrom(start)
}

// scanFrom collects the operations from a position to the end of the log.
//
// It scans one segment at a time. The link of the following segment gives the offset at which the
// frames must end. If the scan reaches that offset, it continues in the following segment.
// Otherwise the log ends here, and classifyEnd decides whether that end is acceptable.
func (r *recovery) scanFrom(start pos) error {
	r.from, r.framesEnd = start, start
	r.ops.reset()
	note := func(h frameHead, body []byte, at pos) error {
		if r.following && r.report.ReplayedBytes > followBytes {
			return errReload
		}
		r.lastFrame = frameMark{at, h.length, h.crc}
		r.claimed, r.framesEnd = max(r.claimed, h.claim), at+frameHeadBytes+pos(h.length)
		if h.stamp&stampNext != 0 {
			r.nextIn = at.seg()
		}
		switch h.kind {
		case kindRoot:
			r.rootAt = max(r.rootAt, at)
		case kindBatch:
			if err := r.ops.batch(body, at+frameHeadBytes); err != nil {
				return r.corrupt(at, err.Error())
			}
		}
		return nil
	}
	for n := start.seg(); ; n++ {
		if !r.exists(n) {
			return r.missing(n, "newer segments exist")
		}
		s, err := r.segment(n)
		if err != nil {
			return err
		}
		if s.reason != "" {
			// Nothing was ever written here, although later segments are in use.
			return &Corruption{File: s.path, Reason: s.reason, Missing: s.size == 0}
		}
		off := int64(s.head.dataStart)
		if n == start.seg() {
			off = max(off, start.off())
		}
		var next *recSegment
		limit := s.size
		if r.exists(n + 1) {
			if next, err = r.segment(n + 1); err != nil {
				return err
			}
			if next.link {
				if next.prev.seg() != n {
					return &Corruption{
						File:   next.path,
						Offset: int64(next.head.dataStart),
						Reason: fmt.Sprintf("segment follows %s, not segment %d", next.prev, n),
					}
				}
				limit = next.prev.off()
			}
		}
		end, err := r.walk(s, off, limit, note)
		if err != nil {
			return err
		}
		if next == nil && n < r.last.number {
			// The file's directory entry was durable before the first byte was written.
			return r.missing(n+1, "newer segments exist")
		}
		if next != nil && next.link && end == limit {
			continue
		}
		return r.classifyEnd(s, end, next)
	}
}

// classifyEnd decides whether the scan stopped at a clean end, at a tear, or at damage.
func (r *recovery) classifyEnd(s *recSegment, end int64, next *recSegment) error {
	r.end = mkpos(s.number, end)
	r.clean = r.closeRootEnd != 0 && r.end == pos(alignUp(int64(r.closeRootEnd), int64(s.head.block)))
	f, err := r.fs.Open(s.path, vfs.ReadOnly)
	if err != nil {
		return err
	}
	defer f.Close()
	at, clean, err := r.zeros(f, end, r.checkTo(s, end))
	if err != nil {
		return err
	}
	if !clean && r.following && r.frameAppeared(s, f, end) {
		return nil
	}
	cut := s.size - end
	claim, claimAt := pos(0), pos(0)
	see := func(p, at pos) {
		if p > claim {
			claim, claimAt = p, at
		}
	}
	if !clean {
		if err := r.claims(s, f, at, see); err != nil {
			return err
		}
	}
	for n := s.number + 1; r.exists(n); n++ {
		later, err := r.segment(n)
		if err != nil {
			return err
		}
		if later.reason != "" || later.aside {
			continue // never in use
		}
		lf, err := r.fs.Open(later.path, vfs.ReadOnly)
		if err != nil {
			return err
		}
		_, empty, err := r.zeros(lf, int64(later.head.dataStart), r.checkTo(later, int64(later.head.dataStart)))
		later.blank = err == nil && empty && (later.head.flags&flagZeroed == 0 || later.size >= int64(later.head.size))
		entered := err == nil && !empty && r.following && !later.link // perhaps since r.segment
		if entered && r.frameAppeared(later, lf, int64(later.head.dataStart)) {
			return lf.Close()
		}
		if err == nil && !empty {
			clean = false
			cut += later.size - int64(later.head.dataStart)
			err = r.claims(later, lf, int64(later.head.dataStart), see)
		}
		lf.Close()
		if err != nil {
			return err
		}
	}
	if clean {
		return nil
	}
	if claim > r.end {
		return &Corruption{File: s.path, Offset: end,
			Reason: fmt.Sprintf("no valid frame here, but the frame at %v was written when everything below %v "+
				"was durable", claimAt, claim)}
	}
	if err := r.checkTorn(max(r.framesEnd, mkpos(s.number, 0))); err != nil {
		return err
	}
	r.torn = true
	r.reportTear(s, end, cut)
	return nil
}

func (r *recovery) reportTear(s *recSegment, end, cut int64) {
	r.report.CutFile, r.report.CutOffset, r.report.CutBytes = s.path, end, cut
	r.report.CutReason = "the last writes before a crash reached the disk only in part"
}

// claims searches byte by byte for frames, starting at off, and calls the given function with each
// frame's claim.
func (r *recovery) claims(s *recSegment, f vfs.File, off int64, see func(claim, at pos)) error {
	w := &frameReader{f: f, size: s.size}
	for off+frameHeadBytes <= s.size {
		b, err := w.bytes(off, int(min(1<<16, s.size-off)))
		if err != nil {
			return err
		}
		if len(b) < frameHeadBytes {
			return nil
		}
		base, step := off, len(b)-frameHeadBytes+1
		off += int64(step)
		for i := firstByte(b[:step]); i < step; i++ { // no frame begins with a zero
			at := mkpos(s.number, base+int64(i))
			if _, ok := readFrameHead(b[i:], at, s.head.salt); !ok {
				continue
			}
			h, body, ok, err := w.frame(at.off(), s.size, s.number, s.head.salt)
			if err != nil {
				return err
			}
			if ok {
				see(h.claim, at)
				off = at.off() + frameHeadBytes + int64(len(body))
				break
			}
			// The window may have moved, so read the rest again.
			off = at.off() + 1
			break
		}
	}
	return nil
}

// loadIndex performs step 4.
func (r *recovery) loadIndex() error {
	from, floor := mkpos(r.numbers[0], 0), uint32(1)
	if r.rootAt != 0 {
		root, err := r.readRoot(r.rootAt)
		if err != nil {
			return err
		}
		r.root, r.report.Snapshot = root, root.number
		from, floor = root.replay, root.floor
	}
	for n := floor; n <= r.end.seg(); n++ {
		if !r.exists(n) {
			return r.missing(n, "the index needs it")
		}
	}
	r.index.files.addRange(floor, r.end.seg())
	r.report.ReplayedRecords = r.ops.since(from)
	if r.root != nil && r.lazy && !r.check {
		c := newColdState(r.index, r)
		r.index.cold.Store(c)
		for i := range r.ops.ops {
			if op := &r.ops.ops[i]; op.isKV() {
				r.ops.applyKV(r.index, op)
			}
		}
		return nil
	}
	if r.root != nil {
		if err := r.loadSnapshot(); err != nil {
			return err
		}
	}
	r.ops.apply(r.index)
	r.ops.reset()
	if r.index.broken != nil {
		return r.index.broken
	}
	return r.index.damage
}

// findLog finds the end of the log and the newest snapshot before it.
//
// It first starts from a guess of where the data ends. Zeros in a payload can make that guess too
// low. The search then finds an older root, which serves as well unless its segments are gone. A
// guess therefore never decides that a store is damaged: the second try searches the whole file.
func (r *recovery) findLog() error {
	guess, err := r.guessEnd()
	if err != nil {
		return err
	}
	if err = r.findLogFrom(guess); err == nil || guess == r.last.size {
		return err
	}
	r.forgetEnd()
	return r.findLogFrom(r.last.size)
}

// forgetEnd undoes classifyEnd.
func (r *recovery) forgetEnd() {
	r.torn, r.unchecked = false, nil
	r.report.CutFile, r.report.CutOffset, r.report.CutBytes, r.report.CutReason = "", 0, 0, ""
}

// findLogFrom is findLog for the roots that begin before an offset in the last segment.
func (r *recovery) findLogFrom(hi int64) error {
	root, err := r.newestRoot(hi)
	if err == nil && root == nil {
		root, err = r.unnamedRoot(mkpos(r.last.number, 0))
	}
	if err != nil {
		return err
	}
	if err := r.findEnd(root); err != nil {
		return err
	}
	for root != nil && r.end <= root.at {
		// Prefer the last root before the tear. The link's root may have been dropped.
		before := int64(0)
		if r.end.seg() == r.last.number {
			before = r.end.off()
		}
		root, err = r.newestRoot(before)
		if err == nil && root == nil {
			root, err = r.unnamedRoot(min(r.end, mkpos(r.last.number, 0)))
		}
		if err != nil {
			return err
		}
		r.forgetEnd()
		if err := r.findEnd(root); err != nil {
			return err
		}
	}
	return nil
}

// run performs the steps that do not modify the disk.
func (r *recovery) run() error {
	if err := r.open(); err != nil {
		return err
	}
	if r.last == nil {
		return r.unused()
	}
	later, err := r.copiedLater()
	if err != nil {
		return err
	}
	if later {
		r.last.aside, r.last.link = true, false
		r.last = r.segs[r.last.number-1]
	}
	if err := r.findLog(); err != nil {
		return err
	}
	if later {
		r.endsEarly()
	}
	r.reportGap()
	if err := r.checkNext(); err != nil {
		return err
	}
	if err := r.loadIndex(); err != nil {
		return err
	}
	r.report.Segments = len(*r.index.files.list.Load())
	return nil
}
