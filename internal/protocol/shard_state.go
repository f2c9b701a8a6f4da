package protocol

import (
	"encoding/binary"
	"fmt"
)

// nodeLog is a shard's state for one log. The state value (see encodeState) and the records are
// durable. The index of stored copies is rebuilt from the records at startup.
type nodeLog struct {
	id        LogID
	promised  Epoch
	nonce     Nonce // identifies the promised open; 0 if the promise predates nonces
	sender    sender
	activated Epoch
	start     LSN
	watermark LSN // the stored copies up to here are committed; see committed
	announced LSN // a watermark that only reads use, and that is not stored; see Shard.Announce
	archived  LSN
	sealed    LSN // last LSN of a segment that was cut by age or close, under the activated epoch
	dropped   LSN // copies up to here are archived and were deleted locally
	end       LSN // first LSN that the activated epoch's writer never assigned; 0 until it closes
	deleted   bool
	left      bool // see hasLeft
	settings  Settings
	history   History
	stored    storedIndex
	damaged   []Range
	lost      []Range // lost ranges as of the last activation

	// Effects of a loss on this node's disk; see shard_damage.go.
	doubt     LSN    // the node may have lost any record from here upward; 0 means no doubt
	lossEpoch Epoch  // highest epoch in which a lost record can have been acknowledged
	unsure    bool   // a newer state value may be lost; read the metadata before serving the log
	loss      uint32 // the last loss of the shard that this state value has taken into account
	// peerArchived is the highest archived-through that a peer has reported during repair.
	peerArchived LSN
	overtaken    LSN // see Shard.Overtaken
	// contested is the lowest LSN of the activated epoch that a Contest has named, or zero.
	contested LSN

	dirty      bool   // state value must be written in this step's batch
	touched    bool   // something changed since Touched
	synced     bool   // nothing changed since Shard.sync
	load       uint64 // see Shard.Loads
	lastAppend Time   // when the last record was stored
	oldest     Time   // arrival of the oldest record that is not archived yet; 0 when there is none
}

// State values are kept under one key per log and rewritten whole. Integers are little-endian.
//
//	| version u8 | flags u8 | promised u64 | activated u64 | start u64 |
//	| cLSN u64 | archived u64 | sealed u64 | dropped u64 | nonce u64 |
//	| window u32 | segment bytes u64 | flush age ms u32 | qw u8 |
//	| name len u8, name | peers u8, incarnation u64 … |
//	| history u32, (epoch uvarint, start uvarint) … |
//	| damaged u32, (from u64, to u64) … | lost u32, (from u64, to u64) … |
//	| doubt u64 | loss epoch u64 | end u64 | loss u32 | added options, see AppendAdded |
//
// Each history entry is encoded as its difference from the previous entry, or from zero for the
// first. Most entries then need two or three bytes. This matters because every promise and every
// activation rewrites the whole history.
//
// The layout above is version 4. Version 3 has no nonce and ends with the lost ranges. Versions 1
// and 2 encode history entries as (epoch u64, start u64). Version 1 has no lost ranges, and version
// 2 has at least one.
const (
	stateVersionPlain   = 1
	stateVersionLost    = 2
	stateVersionCompact = 3
	stateVersion        = 4
)

const (
	stateDeleted = 1 << 0
	stateMemory  = 1 << 1
	stateUnsure  = 1 << 2
)

func (l *nodeLog) encodeState(dst []byte) []byte {
	var flags byte
	if l.deleted {
		flags |= stateDeleted
	}
	if l.settings.Memory {
		flags |= stateMemory
	}
	if l.unsure {
		flags |= stateUnsure
	}
	dst = append(dst, stateVersion, flags)
	for _, v := range [...]uint64{
		uint64(l.promised), uint64(l.activated), uint64(l.start), uint64(l.watermark),
		uint64(l.archived), uint64(l.sealed), uint64(l.dropped), uint64(l.nonce),
	} {
		dst = binary.LittleEndian.AppendUint64(dst, v)
	}
	s := &l.settings
	dst = binary.LittleEndian.AppendUint32(dst, s.Window)
	dst = binary.LittleEndian.AppendUint64(dst, s.SegmentBytes)
	dst = binary.LittleEndian.AppendUint32(dst, s.FlushAgeMS)
	dst = append(dst, s.Qw, byte(len(s.Name)))
	dst = append(dst, s.Name...)
	dst = append(dst, byte(len(s.Peers)))
	for _, p := range s.Peers {
		dst = binary.LittleEndian.AppendUint64(dst, uint64(p))
	}
	dst = binary.LittleEndian.AppendUint32(dst, uint32(len(l.history)))
	var before HistoryEntry
	for _, h := range l.history {
		dst = binary.AppendUvarint(dst, uint64(h.Epoch-before.Epoch))
		dst = binary.AppendUvarint(dst, uint64(h.Start-before.Start))
		before = h
	}
	dst = binary.LittleEndian.AppendUint32(dst, uint32(len(l.damaged)))
	for _, d := range l.damaged {
		dst = binary.LittleEndian.AppendUint64(dst, uint64(d.From))
		dst = binary.LittleEndian.AppendUint64(dst, uint64(d.To))
	}
	dst = binary.LittleEndian.AppendUint32(dst, uint32(len(l.lost)))
	for _, r := range l.lost {
		dst = binary.LittleEndian.AppendUint64(dst, uint64(r.From))
		dst = binary.LittleEndian.AppendUint64(dst, uint64(r.To))
	}
	dst = binary.LittleEndian.AppendUint64(dst, uint64(l.doubt))
	dst = binary.LittleEndian.AppendUint64(dst, uint64(l.lossEpoch))
	dst = binary.LittleEndian.AppendUint64(dst, uint64(l.end))
	dst = binary.LittleEndian.AppendUint32(dst, l.loss)
	return s.AppendAdded(dst)
}

// stateReader decodes the fields of a state value. It keeps the first error in err for the caller
// to check at the end.
type stateReader struct {
	b   []byte
	err error
}

func (r *stateReader) next(n int) []byte {
	if r.err == nil && len(r.b) < n {
		r.err = fmt.Errorf("%w: state value cut short", ErrBadMessage)
	}
	if r.err != nil {
		return make([]byte, n)
	}
	v := r.b[:n]
	r.b = r.b[n:]
	return v
}

func (r *stateReader) u8() byte    { return r.next(1)[0] }
func (r *stateReader) u32() uint32 { return binary.LittleEndian.Uint32(r.next(4)) }
func (r *stateReader) u64() uint64 { return binary.LittleEndian.Uint64(r.next(8)) }

func (r *stateReader) uvarint() uint64 {
	v, n := binary.Uvarint(r.b)
	if n <= 0 {
		r.next(len(r.b) + 1) // set the error: the varint is truncated or invalid
		return 0
	}
	r.b = r.b[n:]
	return v
}

func (r *stateReader) count(limit int, each int) int {
	n := int(r.u32())
	if r.err == nil && (n > limit || n*each > len(r.b)) {
		r.err = fmt.Errorf("%w: state value claims %d entries", ErrBadMessage, n)
	}
	if r.err != nil {
		return 0
	}
	return n
}

func (r *stateReader) history(version byte) (h History) {
	if version < stateVersionCompact {
		for n := r.count(MaxHistory, 16); n > 0; n-- {
			h = append(h, HistoryEntry{Epoch(r.u64()), LSN(r.u64())})
		}
		return h
	}
	n := r.count(MaxHistory, 2)
	if n > 0 {
		h = make(History, n)
	}
	var before HistoryEntry
	for i := range h {
		before = HistoryEntry{before.Epoch + Epoch(r.uvarint()), before.Start + LSN(r.uvarint())}
		h[i] = before
	}
	return h
}

func decodeState(id LogID, b []byte) (*nodeLog, error) {
	r := &stateReader{b: b}
	version := r.u8()
	if r.err == nil && (version < stateVersionPlain || version > stateVersion) {
		return nil, fmt.Errorf("%w: state of log %s has version %d, this program knows up to %d",
			ErrBadMessage, id, version, stateVersion)
	}
	flags := r.u8()
	l := &nodeLog{id: id, deleted: flags&stateDeleted != 0, unsure: flags&stateUnsure != 0}
	l.promised, l.activated, l.start = Epoch(r.u64()), Epoch(r.u64()), LSN(r.u64())
	l.watermark, l.archived, l.sealed, l.dropped = LSN(r.u64()), LSN(r.u64()), LSN(r.u64()), LSN(r.u64())
	if version >= stateVersion {
		l.nonce = Nonce(r.u64())
	}
	s := &l.settings
	s.Memory = flags&stateMemory != 0
	s.Window, s.SegmentBytes, s.FlushAgeMS, s.Qw = r.u32(), r.u64(), r.u32(), r.u8()
	s.Name = string(r.next(int(r.u8())))
	for n := int(r.u8()); n > 0 && r.err == nil; n-- {
		s.Peers = append(s.Peers, Incarnation(r.u64()))
	}
	l.history = r.history(version)
	for n := r.count(MaxExtents, 16); n > 0; n-- {
		l.damaged = append(l.damaged, Range{LSN(r.u64()), LSN(r.u64())})
	}
	if version >= stateVersionLost {
		for n := r.count(MaxLost, 16); n > 0; n-- {
			l.lost = append(l.lost, Range{LSN(r.u64()), LSN(r.u64())})
		}
		if r.err == nil && (len(l.lost) == 0 && version == stateVersionLost || !validRanges(l.lost, l.start)) {
			r.err = fmt.Errorf("%w: state value lists lost LSNs out of order, or none", ErrBadMessage)
		}
	}
	if version >= stateVersion {
		l.doubt, l.lossEpoch, l.end, l.loss = LSN(r.u64()), Epoch(r.u64()), LSN(r.u64()), r.u32()
		if r.err == nil {
			r.err, r.b = s.ReadAdded(r.b), nil
		}
	}
	if r.err == nil && len(r.b) != 0 {
		r.err = fmt.Errorf("%w: %d bytes after the state value", ErrBadMessage, len(r.b))
	}
	if r.err == nil {
		if err := l.history.Validate(); err != nil {
			r.err = fmt.Errorf("%w: %w", ErrBadMessage, err)
		}
	}
	for i, d := range l.damaged {
		// RestoreDamage relies on the order.
		if r.err == nil && (d.From > d.To || i > 0 && d.From <= l.damaged[i-1].To) {
			r.err = fmt.Errorf("%w: state value lists damage out of order", ErrBadMessage)
		}
	}
	highest := max(l.start, l.watermark, l.archived, l.sealed, l.dropped, l.doubt)
	if r.err == nil && (l.activated > l.promised || highest > MaxLSN) {
		r.err = fmt.Errorf("%w: state value contradicts itself", ErrBadMessage)
	}
	if r.err != nil {
		return nil, fmt.Errorf("log %s: %w", id, r.err)
	}
	return l, nil
}

// LogStatus is the state of one log at one node, for operators and for the flusher.
type LogStatus struct {
	Log             LogID
	Settings        Settings
	Promised        Epoch
	Activated       Epoch
	Start           LSN
	CLSN            LSN
	ArchivedThrough LSN
	DroppedThrough  LSN
	Highest         LSN
	Deleted         bool
	Damaged         []Range
	// Left means that the log has moved to other nodes, and this node has dropped its copies (P17).
	Left bool
	// Doubt, if not zero, means that the node may have lost any record from this LSN upward.
	Doubt LSN
	// Before is the newest epoch in which the node may have written the records covered by Damaged
	// and Doubt.
	Before Epoch
	// Unsure means that the node may have forgotten a promise. The node does not serve the log
	// until it has read the log's metadata.
	Unsure     bool
	LastAppend Time
	// Unarchived is the size in bytes of the stored records above ArchivedThrough, committed or
	// not. It is an estimate if a segment is partly archived or lost, because the index does not
	// keep record sizes.
	Unarchived uint64
	// Missing lists the node's holes above ArchivedThrough, up to its highest stored or committed
	// LSN. LSNs recorded as lost are excluded. Only the lowest MaxMissing ranges are listed, so a
	// list of that length may be incomplete.
	Missing []Range
}

// MaxMissing bounds LogStatus.Missing.
const MaxMissing = 64

func (l *nodeLog) status() LogStatus {
	top, _ := l.stored.highest()
	// Truncate after removing the lost ranges. Otherwise an incomplete list could look complete.
	missing := without(l.stored.missing(l.archived, max(top, l.watermark)), l.lost)
	missing = missing[:min(len(missing), MaxMissing)]
	return LogStatus{
		Log:             l.id,
		Settings:        l.settings,
		Promised:        l.promised,
		Activated:       l.activated,
		Start:           l.start,
		CLSN:            l.committed(),
		ArchivedThrough: l.archived,
		DroppedThrough:  l.dropped,
		Highest:         top,
		Deleted:         l.deleted,
		Left:            l.hasLeft(),
		Damaged:         l.damaged,
		Doubt:           l.doubt,
		Before:          l.lossEpoch,
		Unsure:          l.unsure,
		LastAppend:      l.lastAppend,
		Unarchived:      l.stored.bytesAbove(l.archived),
		Missing:         missing,
	}
}

// applyActivation switches the log to a recorded epoch. It adopts the epoch's history and settings.
// It drops the copies that are void, lost or below the history's floor, and clears damage that the
// new epoch makes irrelevant. The remaining copies up to B are then the committed ones, so the
// watermark can rise to B.
func (s *Shard) applyActivation(l *nodeLog, m *Activate, out *Out) {
	if l.activated == 0 {
		s.blank--
	}
	out.Activations++
	l.contest(m.Epoch, m.History.VoidFrom(l.activated), out)
	l.contested = 0
	l.dropEmptied(out)
	l.activated, l.start = m.Epoch, m.Start
	l.announced = 0 // it vouched for the copies of another epoch (H9)
	s.setLeft(l, false)
	l.history = append(History(nil), m.History...)
	l.settings = m.Settings
	l.settings.Peers = append([]Incarnation(nil), m.Settings.Peers...)
	s.addPeers(l)
	l.sealed, l.end = 0, 0
	l.dropBelowFloor(s.rules, out)
	if Mutated(s.rules.LabelIsOwner) {
		l.stored.keepOwned(l.history, m.Epoch)
	}
	if !Mutated(s.rules.VoidFromStartOnly) {
		// A void copy never becomes valid again, so the same commit can free its space.
		emptied := func(label Epoch) { out.Trims = append(out.Trims, Trim{Log: l.id, Label: label, Whole: true}) }
		l.stored.removeVoid(l.history, emptied)
		if !Mutated(s.rules.KeepLostCopies) {
			l.stored.removeLost(m.Lost, emptied)
		}
	} else {
		for i := range l.stored {
			if l.stored[i].label < m.Epoch {
				l.stored[i].cutFrom(m.Start)
			}
		}
		l.stored.dropThrough(0)
	}
	l.clearDamageFrom(m.Epoch, m.Start, s.rules)
	if h := s.repairs[l.id]; h != nil {
		clear(h.peerHighest) // the set of peers may have changed
	}
	l.lost = append([]Range(nil), m.Lost...)
	l.clearLost()
	l.skipLost()
	if l.watermark > m.B+maxLoneWindows*LSN(m.Settings.Window) && m.Settings.Window > 0 {
		l.watermark = m.B // no tail is that long, so the open has found this watermark false (LY3)
	}
	if m.Settings.Memory {
		// After a power failure, the open may have ended the log below this node's watermark.
		l.watermark = min(l.watermark, m.B)
	}
	l.raiseWatermark(m.B)
	s.markDirty(l, out)
}

// raiseWatermark raises the watermark to c and reports whether it changed. The watermark never
// decreases while the node runs (P9), unless an activation shows it to be false.
func (l *nodeLog) raiseWatermark(c LSN) bool {
	if c <= l.watermark || c > MaxLSN {
		return false
	}
	l.watermark = c
	return true
}

// committed returns the highest LSN known to be committed. The node must not use this LSN to decide
// which copies to serve. Archived-through shows that LSNs are committed, but not that the local
// copies are the committed ones. A node that missed an epoch may unknowingly store void copies.
// Only the watermark of an activated epoch vouches for local copies (H8, H9), so replies carry both
// values.
func (l *nodeLog) committed() LSN { return max(l.watermark, l.archived) }

// skipLost advances archived-through past a lost range, which has nothing to archive.
func (l *nodeLog) skipLost() {
	if r, ok := rangeAt(l.lost, l.archived+1); ok {
		l.archived = r.To
	}
}
