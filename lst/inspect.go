package lst

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"time"
)

// FormatVersion is the file format version that this package writes, and the newest one it reads.
const FormatVersion = formatVersion

// Inspection gives tools access to the files of a store. It works on a closed store, a live store,
// a plain copy, or a damaged store that does not open. It takes no lock and never modifies the
// directory. An Inspection is not safe for concurrent use, but its View is.
type Inspection struct {
	Segments  []SegmentInfo  // every segment file, ascending
	Foreign   []string       // unrelated files in the directory, which the store ignores
	Report    RecoveryReport // the report that Open would return
	Snapshots []SnapshotInfo // the snapshots that Open would load, from the newest back to a base
	Damage    error          // why the store does not open, or nil; usually a *Corruption

	dir     string
	options Options
	index   *index
	segs    map[uint32]*recSegment
	floor   uint32 // no segment below it is part of the store
	end     pos    // 0 if Damage is set
}

// SegmentInfo describes one segment file.
type SegmentInfo struct {
	Number    uint32
	File      string       // path
	FileBytes int64        // length of the file
	State     SegmentState // the file's role in the store
	Format    int          // version in its header, 0 if that cannot be read
	Zeroed    bool         // created at full length and reads as zeros (Direct mode)
	Block     int          // bytes that writes are padded to
	Created   time.Time
	From, To  int64  // frames are in [From, To)
	Problem   string // what is wrong with the header or the link, empty if nothing
	problemAt int64
	blank     bool // no header, and only zeros
}

// SegmentState is the role of a segment file in the store.
type SegmentState string

const (
	SegmentUsed    SegmentState = "used"    // part of the store, and not known to be the last
	SegmentActive  SegmentState = "active"  // the last one in use
	SegmentSpare   SegmentState = "spare"   // preallocated and not used yet
	SegmentStale   SegmentState = "stale"   // no longer needed; the next Open removes it
	SegmentDamaged SegmentState = "damaged" // see Problem
)

// SnapshotInfo describes one snapshot on disk.
type SnapshotInfo struct {
	Number  uint64
	Base    bool     // true for a full snapshot, false for a delta
	Root    Location // position of the root frame
	Replay  Location // a restart replays from here
	Taken   time.Time
	Records uint64 // records in the store at that time
	Pieces  int
	Bytes   int64  // total size of the pieces
	Missing string // why the snapshot cannot be loaded, or empty; set by Scan
}

// Inspect opens the store in dir for inspection. Only the options FS and MaxOpenFiles matter.
// Inspect succeeds even if the store is too damaged to open. The Damage field then gives the
// reason, and Frames and Scan still work. Inspect fails if the directory has no segment files.
func Inspect(dir string, opt Options) (*Inspection, error) {
	opt, err := opt.withDefaults()
	if err != nil {
		return nil, err
	}
	in := &Inspection{dir: dir, options: opt}
	if err := in.load(); err != nil {
		return nil, err
	}
	return in, nil
}

// load reads the current state of the directory.
func (in *Inspection) load() error {
	var err error
	before := ""
	for last := range readerAttempts(in.options.FS, in.dir) {
		in.Close()
		if err = in.loadOnce(); err == nil {
			// A concurrent write can look like damage in one attempt, but not at the same position
			// in two attempts.
			if in.Damage == nil || in.Damage.Error() == before || last {
				return nil
			}
			before = in.Damage.Error()
			continue
		}
		if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, errDropped) {
			break
		}
	}
	if err != nil {
		return fmt.Errorf("lst: inspect %s: %w", in.dir, err)
	}
	return nil
}

func (in *Inspection) loadOnce() error {
	*in = Inspection{dir: in.dir, options: in.options, floor: 1}
	names, err := in.options.FS.List(in.dir)
	if err != nil {
		return err
	}
	var numbers []uint32
	for _, name := range names {
		if n, ok := parseSegmentName(name); ok {
			numbers = append(numbers, n)
		} else if name != lockName && name != checkName {
			in.Foreign = append(in.Foreign, name)
		}
	}
	if len(numbers) == 0 {
		return fmt.Errorf("%w: the directory holds no segment file such as %s", ErrNotFound, segmentName(1))
	}
	in.index = newIndex(newFileSet(in.options.FS, in.dir, in.options.MaxOpenFiles), nil)
	start := in.options.Now()
	r := &recovery{fs: in.options.FS, dir: in.dir, index: in.index, readOnly: true, report: &in.Report}
	err = r.run()
	in.Report.Elapsed = in.options.Now().Sub(start)
	if len(r.numbers) > 0 {
		numbers = r.numbers // matches the index, even if a writer has rolled since the listing above
	}
	var c *Corruption
	switch {
	case errors.As(err, &c):
		in.Damage, in.end = err, 0
	case err != nil:
		return err
	default:
		in.end = r.end
		in.noteSnapshots(r)
	}
	if r.segs == nil {
		r.segs = map[uint32]*recSegment{}
	}
	in.segs = r.segs
	return in.noteSegments(r, numbers)
}

func (in *Inspection) noteSnapshots(r *recovery) {
	if r.root == nil {
		return
	}
	in.floor = r.root.floor
	for _, root := range r.chain {
		in.Snapshots = append(in.Snapshots, snapshotInfo(root))
	}
}

func snapshotInfo(r *rootInfo) SnapshotInfo {
	return SnapshotInfo{
		Number:  r.number,
		Base:    r.base,
		Root:    location(r.at, 0),
		Replay:  location(r.replay, 0),
		Taken:   time.UnixMilli(r.unixMS),
		Records: r.records,
		Pieces:  len(r.pieces),
		Bytes:   r.bytes,
	}
}

func location(p pos, n int) Location { return Location{Segment: p.seg(), Offset: p.off(), Length: n} }

func (in *Inspection) noteSegments(r *recovery, numbers []uint32) error {
	for _, n := range numbers {
		s, err := r.segment(n)
		i := SegmentInfo{Number: n, File: segmentPath(in.dir, n)}
		var c *Corruption
		switch {
		case errors.As(err, &c):
			i.Problem, i.problemAt = c.Reason, c.Offset
			s = r.segs[n]
		case err != nil:
			return err
		default:
			i.Problem, i.blank = s.reason, s.reason != ""
		}
		if s != nil {
			i.FileBytes = s.size
		}
		if s != nil && s.reason == "" {
			h := &s.head
			if h.repaired {
				i.Problem = "one bit of the segment header is flipped; readers correct it"
			}
			i.Format, i.Zeroed, i.Block = int(h.version), h.flags&flagZeroed != 0, int(h.block)
			i.Created, i.From, i.To = time.UnixMilli(h.createdMS), int64(h.dataStart), s.size
		}
		in.Segments = append(in.Segments, i)
	}
	used := 0 // number of files up to the last one that was certainly used
	for k := range in.Segments {
		if s := in.segs[in.Segments[k].Number]; s != nil && s.link {
			used = k + 1
		}
	}
	for k := range in.Segments {
		in.classify(k, k < used)
	}
	return nil
}

// classify determines the state of segment k and the end of its frames. The flag used is true if
// this segment or a later one was in use.
func (in *Inspection) classify(k int, used bool) {
	i := &in.Segments[k]
	s := in.segs[i.Number]
	sound := s != nil && s.reason == "" && i.Problem == ""
	if k+1 < len(in.Segments) {
		// The next segment's link gives the end. Any later bytes were cut off after a crash.
		if next := in.segs[i.Number+1]; next != nil && next.link && next.prev.seg() == i.Number {
			i.To = min(i.To, next.prev.off())
		}
	}
	switch {
	case i.Number < in.floor:
		i.State = SegmentStale
	case in.end != 0 && i.Number > in.end.seg(), in.end == 0 && in.Damage == nil:
		// The store ends before this segment.
		i.State, i.To = SegmentSpare, i.From
		if in.Report.CutFile != "" && !s.blankOrUnusable() {
			i.State = SegmentStale
		}
	case !used && (sound || i.blank):
		i.State, i.To = SegmentSpare, i.From
		if !i.blank {
			i.To = i.FileBytes // not known to be empty, so show all of its contents
		}
	case !sound:
		i.State = SegmentDamaged
	case in.end != 0 && i.Number == in.end.seg():
		i.State, i.To = SegmentActive, in.end.off()
	default:
		i.State = SegmentUsed
	}
}

// blankOrUnusable reports whether a segment after the end has no contents worth reporting.
func (s *recSegment) blankOrUnusable() bool { return s == nil || s.reason != "" || s.blank }

// View returns a view of the state that Open would find. It also returns in.Damage as its error.
func (in *Inspection) View() (View, error) { return View{index: in.index}, in.Damage }

// End returns the end of the store. The next write goes there, unless that write starts a new
// segment.
func (in *Inspection) End() Location { return location(in.end, 0) }

// Close releases the descriptors.
func (in *Inspection) Close() {
	if in.index != nil {
		in.index.files.closeAll()
	}
}

// Frame describes one frame of a segment, or a range that contains no valid frame.
type Frame struct {
	Location        // of the whole frame
	Kind     string // link, batch, leaf, table, root, contents; padding, damage, unused
	Claim    Location
	Detail   string // summary of an index frame, or description of the damage
	Ops      []Op   // of a batch
}

// Op is one operation of a batch. Its slices are valid only until the callback of Inspection.Frames
// returns.
type Op struct {
	Kind       string // append, replace, put, delete, trim, truncate, delete stream
	Stream     StreamID
	Seq        uint64   // or trim point
	Key, Value []byte   // set for put and delete
	At         Location // position of the payload or key; zero if there is neither
}

var opNames = [...]string{
	opAppend: "append", opAppendNext: "append", opPut: "put", opDelete: "delete", opTrim: "trim",
	opDropStream: "delete stream", opTruncate: "truncate", opReplace: "replace",
}

var kindNames = [...]string{
	kindLink: "link", kindBatch: "batch", kindLeaf: "leaf", kindTable: "table", kindRoot: "root",
	kindContents: "contents",
}

// Frames calls fn for each frame that overlaps the offsets [from, to) in a segment. An upper bound
// of 0 means the end of the segment. Frames stops when fn returns an error. The Frame and its
// slices are valid only until fn returns.
func (in *Inspection) Frames(segment uint32, from, to int64, fn func(*Frame) error) error {
	for k := range in.Segments {
		if i := &in.Segments[k]; i.Number == segment {
			return in.walk(i, func(p *piece) error {
				if p.at.off()+p.n <= from || to > 0 && p.at.off() >= to {
					return nil
				}
				return fn(p.frame())
			})
		}
	}
	return fmt.Errorf("%w: no segment file %s in %s", ErrNotFound, segmentName(segment), in.dir)
}

func (p *piece) frame() *Frame {
	f := &Frame{Location: location(p.at, int(p.n)), Kind: p.what, Detail: p.why}
	if p.what != pieceFrame {
		return f
	}
	f.Kind, f.Claim = kindNames[p.head.kind], location(p.head.claim, 0)
	body, at := p.body, p.at+frameHeadBytes
	switch p.head.kind {
	case kindLink:
		f.Detail = fmt.Sprintf("the segment before ends at %s", orNone(linkPrev(body)))
		if len(body) == 16 {
			f.Detail += fmt.Sprintf(", snapshot at %s", orNone(pos(binary.LittleEndian.Uint64(body[8:]))))
		}
	case kindBatch:
		err := decodeOps(body, func(op *batchOp) error {
			f.Ops = append(f.Ops, exportOp(op, body, at))
			return nil
		})
		if err != nil {
			f.Detail = err.Error()
		}
	case kindLeaf:
		f.Detail = leafDetail(body)
	case kindTable:
		r := reader{b: body}
		f.Detail = fmt.Sprintf("piece of snapshot %d", r.uvarint())
	case kindContents:
		s, _ := parseContents(body)
		f.Detail = fmt.Sprintf("%d streams and keys written from %s to %s", len(s.list), s.from, s.to)
	case kindRoot:
		root, err := decodeRoot(body, p.at)
		if err != nil {
			f.Detail = err.Error()
			break
		}
		f.Detail = fmt.Sprintf("snapshot %d, delta to the one at %s", root.number, root.prev)
		if root.base {
			f.Detail = fmt.Sprintf("snapshot %d, base", root.number)
		}
		f.Detail += fmt.Sprintf(", %d pieces, replay from %s, no segment below %s needed",
			len(root.pieces), root.replay, segmentName(root.floor))
	}
	return f
}

// linkPrev returns the end of the previous segment from the body of a link frame, or 0.
func linkPrev(body []byte) pos {
	if len(body) < 8 {
		return 0
	}
	return pos(binary.LittleEndian.Uint64(body))
}

func orNone(p pos) string {
	if p == 0 {
		return "none"
	}
	return p.String()
}

func exportOp(op *batchOp, body []byte, at pos) Op {
	o := Op{Kind: opNames[op.code], Stream: op.stream, Seq: op.seq}
	switch op.code {
	case opPut, opDelete:
		o.Key, o.Value = body[op.off:op.off+op.n], body[op.off+op.n:op.off+op.n+op.vn]
		o.At = location(at+pos(op.off), op.n+op.vn)
	case opTrim, opTruncate, opDropStream:
	default:
		o.At = location(at+pos(op.off), op.n)
	}
	return o
}

// leafDetail parses a whole leaf frame and describes the records that it covers.
func leafDetail(body []byte) string {
	id, number := leafName(body)
	d, err := parseLeaf(body, id, number<<leafShift)
	if err != nil {
		return err.Error()
	}
	from, have := d.next(0), d.present(leafSlots)
	if from == leafSlots {
		return fmt.Sprintf("stream %v, no records", id)
	}
	return fmt.Sprintf("stream %v, %d records from %d", id, have.count(), number<<leafShift+uint64(from))
}

func leafName(body []byte) (id StreamID, number uint64) {
	r := reader{b: body}
	r.copy(id[:])
	return id, r.uvarint()
}
