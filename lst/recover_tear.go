package lst

import (
	"bytes"
	"errors"

	"github.com/btrlog/btrlog/lst/vfs"
)

// # Tear and damage
//
// Recovery scans frames until one is invalid, and must then choose between two explanations. A tear
// is a write that a crash interrupted. It was never reported as durable, so it must be cut off
// without an operator, or a store would not open after a power failure. Damage is a change to bytes
// that were durable. Cutting there would silently drop acknowledged commits, and all that follow
// them (LC2). A checksum fails in the same way for both, so the store needs other evidence.
//
// # The evidence of later frames
//
// Every frame carries a claim, the position up to which the store was durable when the frame was
// encoded (FR4). When the scan stops and more than zeros follows, [recovery.classifyEnd] searches
// the rest byte by byte for valid frames ([recovery.claims]). A claim above the end of the scan
// proves damage. A valid frame alone proves nothing, because a device may keep a later write and
// lose an earlier one (OV1). Checksums are bound to file and offset, so neither stale bytes nor a
// payload can pass for such a frame (FR1).
//
// # The evidence of the bytes
//
// No later frame claims the last writes, but they may have been acknowledged. [recovery.checkTorn]
// therefore divides what would be cut off into parts, and [recovery.examine] asks of each bad part
// whether a power failure can have left it (FR7).
//
// In a zero-filled segment, a power failure leaves each sector either whole or as it was, which is
// zero. So a bad frame is torn only if it overlaps a sector of zeros. [recSegment.headIsTorn]
// judges a frame whose head is invalid, and [recSegment.bodyIsTorn] any other. Zeros do not count
// inside a record whose own checksum matches, nor behind the first record that fails its checksum.
// Without direct I/O, writes share sectors, and only the frame's own part of one need be zero.
//
// Data contains sectors of zeros too, and then the two cases look alike. They count as a tear,
// because a store must open after every power failure. For the same reason, it does not matter here
// whether one flipped bit would explain a body's checksum: it explains some tears too.
//
// In a growing file, a crash can also leave smaller holes, or a deleted file's blocks. There a bad
// frame is damage only if, in addition, one flipped bit explains it. Read-only opens and copies may
// have met a write in progress, so for them a small hole counts as a tear in any file
// (recover_hole.go). Finally, [recovery.lastDamage] allows any cut that takes no batch, because the
// index can be rebuilt.
//
// # What follows the verdict
//
// After a tear, [RecoveryReport] names the cut. The store does not append there, because new frames
// could lead up to a valid old one behind the tear and bring it back. It continues in the next
// segment, whose link says where the torn one ends (LC1). If the disk lacks space for that,
// [Store.eraseTear] zeroes the remains, in an order that still looks like a tear after another
// crash.
//
// After damage, [Open] returns a [Corruption] with file and offset. With [Options.Salvage], it
// instead skips to the next valid frame and reports what is lost. [salvage.claimDamage] applies the
// same test to the last writes, so both ways of opening draw the same line (SV2).
//
// A log node salvages. It answers "unknown" for the LSNs that damage may have taken, because
// "absent" could make a takeover end the log before a committed record (P3, D1). It cannot do that
// after every tear, or a log would not open after a power failure with one node dead. It marks its
// replies instead, and an open waits briefly for the other nodes before it believes them (D7).
//
// # The limit
//
// Damage to the last writes that looks like a tear is cut off like one (S6). That concerns one
// write, or those that were in flight together in a [Pipeline]. A further synced write after each
// commit, to claim it, would close that gap, but every commit would then wait for the disk twice.
// Nor does a restart verify what precedes its scan. Damage there is found by the read that meets
// it, which returns an error and never "not found" (LS3).

// flaw is what a closer look at a bad part shows.
type flaw struct {
	torn  bool
	batch bool // it may have been a batch with operations
	end   pos  // of its frame, or 0 if that is unknown
}

// lastDamage examines the parts that recovery would cut off. It returns the last one that no tear
// explains, and the end of its frame. It returns nil if the cut takes no batch.
func (r *recovery) lastDamage(parts []part) (damaged *part, end pos, err error) {
	takesBatch := false
	for i := range parts {
		p := &parts[i]
		if p.isWhole() {
			takesBatch = takesBatch || p.kind == kindBatch && p.n > frameHeadBytes
			continue
		}
		found, err := r.examine(p)
		if err != nil {
			return nil, 0, err
		}
		takesBatch = takesBatch || found.batch
		if !found.torn {
			damaged, end = p, found.end
		}
	}
	if !takesBatch {
		return nil, 0, nil
	}
	return damaged, end, nil
}

// checkTorn returns a Corruption if what follows a position, in its segment and the later ones, is
// more than a tear. The position is the end of a frame, or the start of a write.
func (r *recovery) checkTorn(from pos) error {
	var parts []part
	for n := from.seg(); r.exists(n); n++ {
		s, err := r.segment(n)
		if err != nil {
			return err
		}
		if s.reason != "" || s.aside || s.blank {
			continue
		}
		start := max(from, mkpos(n, int64(s.head.dataStart)))
		err = r.sweepFrom(s, start.off(), s.size, false, func(p part, _ []byte) error {
			parts = append(parts, p)
			return nil
		})
		if err != nil {
			return err
		}
	}
	damaged, _, err := r.lastDamage(parts)
	if damaged == nil {
		return err
	}
	return r.corrupt(damaged.at, damaged.why+", and no power failure explains that")
}

// claimDamage treats damage in the last writes as if a later frame had claimed them.
func (v *salvage) claimDamage() error {
	for i := range v.parts {
		if p := &v.parts[i]; p.isWhole() || p.at < v.claim {
			continue
		}
		damaged, end, err := v.lastDamage(v.parts[i:])
		if damaged != nil {
			v.claim, v.damagedEnd = damaged.at+1, max(v.damagedEnd, end)
		}
		return err
	}
	return nil
}

// examine reads a bad part again.
func (r *recovery) examine(p *part) (found flaw, err error) {
	s := r.segs[p.at.seg()]
	if s == nil || s.reason != "" || p.at.off() >= s.size {
		return flaw{torn: true, batch: true}, nil
	}
	f, err := r.fs.Open(s.path, vfs.ReadOnly)
	if err != nil {
		return found, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()

	// Without the lock, the bytes may have been read beside a write, which leaves smaller holes.
	unlocked := r.readOnly || r.copied
	if unlocked {
		if hole, err := s.lacksFrame(f, p.at.off()); hole || err != nil {
			return flaw{torn: true, batch: true}, err
		}
	}

	around, err := readSectors(f, p.after, p.at.off()+frameHeadBytes)
	if err != nil {
		return found, err
	}
	raw := bytes.Clone(around.at(p.at.off(), frameHeadBytes))
	if head, ok := readFrameHead(raw, p.at, s.head.salt); ok {
		found = flawOf(head, p.at)
		found.torn, err = s.bodyIsTorn(f, head, p.at)
		return found, err
	}
	if s.headIsTorn(around, p.at.off()) {
		return flaw{torn: true, batch: true}, nil
	}
	if head, ok := repairFrameHead(raw, p.at, s.head.salt); ok {
		found = flawOf(head, p.at)
		found.torn = found.end.off() > s.size
		return found, nil
	}
	// What looks like padding may be the lost start of the frame.
	found.torn = s.grows() || p.after < p.at.off() && (unlocked || around.hasEmpty(p.after, p.after+1))
	stray, err := r.isStrayByte(f, p)
	found.batch = !stray
	return found, err
}

func flawOf(head frameHead, at pos) flaw {
	return flaw{batch: head.kind == kindBatch && head.length > 0, end: at + frameHeadBytes + pos(head.length)}
}

func (s *recSegment) grows() bool { return s.head.flags&flagZeroed == 0 }

// sharesSectors reports whether a zero-filled segment is written without direct I/O. Of several
// writes in flight, a later one can then reach the disk in a sector that lacks the end of an
// earlier one, or all of it.
func (s *recSegment) sharesSectors() bool { return !s.grows() && s.head.block < tearBytes }

// headIsTorn judges a frame whose head is invalid.
func (s *recSegment) headIsTorn(around sectors, off int64) bool {
	// Without direct I/O, a write shares its first sector with the one before it.
	if s.head.block < tearBytes && allZero(around.at(off, alignUp(off+1, tearBytes)-off)) {
		return true
	}
	if s.sharesSectors() && (allZero(around.at(off, frameHeadBytes)) || around.lacksEnd(off, off+frameHeadBytes)) {
		return true
	}
	// A hole at the start may be short, because the frame before it was already there.
	if s.grows() && (allZero(around.at(off, holeBytes-off%holeBytes)) || around.hasHole(off, off+frameHeadBytes)) {
		return true
	}
	return around.hasEmpty(off, off+frameHeadBytes)
}

// bodyIsTorn judges a frame whose head is valid. Zeros do not count where a record's own checksum
// vouches for them, or behind a record that fails it.
func (s *recSegment) bodyIsTorn(f vfs.File, head frameHead, at pos) (bool, error) {
	start := at.off() + frameHeadBytes
	end := start + int64(head.length)
	if end > s.size {
		return true, nil
	}
	around, err := readSectors(f, start, end)
	if err != nil {
		return false, err
	}
	body := around.at(start, end-start)
	if head.bodyOK(body, at, s.head.salt) {
		return true, nil // a writer has completed it meanwhile
	}
	limit := endOfFirstBadRecord(body, head.kind, at+frameHeadBytes, s.head.salt)
	for _, part := range unverifiedParts(body, head.kind, at+frameHeadBytes, s.head.salt) {
		if part.from < limit && around.hasEmpty(start+int64(part.from), start+int64(min(part.to, limit))) {
			return true, nil
		}
		inLastSector := start+int64(min(part.to, limit)) > (end-1)&^(tearBytes-1)
		if s.sharesSectors() && part.from < limit && inLastSector && around.lacksEnd(at.off(), end) {
			return true, nil
		}
	}
	if !s.grows() {
		return false, nil
	}
	bit := int64(flippedBit(body, checksum(body)^head.crc^bind(at, s.head.salt)))
	return bit < 0 || around.hasHole(start+bit/8, start+bit/8+1), nil
}

// endOfFirstBadRecord returns an offset in a body before which some byte is wrong.
func endOfFirstBadRecord(body []byte, kind frameKind, at pos, salt uint32) int {
	end := len(body)
	if kind == kindBatch {
		_ = decodeOps(body, func(op *batchOp) error { // after an error, the whole body is in question
			to := op.off + op.n
			if op.isRecord() && !recordOK(body[op.off-recordCRCBytes:to], at+pos(op.off), salt, op.stream, op.seq) {
				end = min(end, to)
			}
			return nil
		})
	}
	return end
}

// isStrayByte reports whether a part is padding or unused space, apart from one byte.
func (r *recovery) isStrayByte(f vfs.File, p *part) (bool, error) {
	first, _, err := r.zeros(f, p.at.off(), p.to().off())
	if err != nil {
		return false, err
	}
	_, alone, err := r.zeros(f, first+1, p.to().off())
	return alone, err
}

// sectors holds whole sectors of a file.
type sectors struct {
	from int64
	data []byte
}

// readSectors reads the sectors that overlap [from, to).
func readSectors(f vfs.File, from, to int64) (sectors, error) {
	from &^= tearBytes - 1
	data, err := readForHoles(f, from, alignUp(to, tearBytes)-from)
	return sectors{from: from, data: data}, err
}

func (s sectors) at(off, n int64) []byte { return s.data[off-s.from:][:n] }

func (s sectors) hasHole(from, to int64) bool {
	return hasHole(s.data, int(from-s.from), int(to-s.from))
}

// lacksEnd reports whether [from, to) reaches into a further sector, and is zero in its last one.
func (s sectors) lacksEnd(from, to int64) bool {
	last := (to - 1) &^ (tearBytes - 1)
	return last > from && allZero(s.at(last, to-last))
}

// hasEmpty reports whether a sector of zeros overlaps [from, to).
func (s sectors) hasEmpty(from, to int64) bool {
	for off := from &^ (tearBytes - 1); off < to; off += tearBytes {
		if allZero(s.at(off, tearBytes)) {
			return true
		}
	}
	return false
}
