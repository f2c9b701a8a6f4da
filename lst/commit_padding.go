package lst

// A reader takes zeros up to the end of a block for padding, and continues in the next block. A
// small frame that a power failure kept from the disk looks the same. If the next write did reach
// the disk, recovery would skip the frame and keep what follows it, which breaks LS2.
//
// Normally the previous frame guards against this. It ends in the sector in which the small frame
// begins, so it fails its checksum if that sector is lost. But it does not if its part of the
// sector is all zeros, as with many database pages. An unguarded frame therefore moves to the start
// of the next block, where zeros end the log (FR6).

// tearBytes is the smallest unit that a device writes atomically.
const tearBytes = 512

// place decides the position of the frame at p.buf[start:], and moves the frame there.
func (p *pending) place(kind frameKind, start int) (int, pos) {
	block := int(p.seg.head.block)
	end := len(p.buf)
	next := int(alignUp(int64(start), int64(block)))
	// A frame that reaches into the next block cannot vanish unnoticed.
	if end <= next && (start < p.unguardedTo || allZero(p.buf[start&^(tearBytes-1):start])) {
		if kind == kindContents {
			p.unguardedTo = next // the store can do without this frame, but it guards no other
		} else {
			p.buf = p.buf[:next+end-start]
			copy(p.buf[next:], p.buf[start:end])
			clear(p.buf[start:next])
			start = next
		}
	}
	return start, mkpos(p.seg.head.number, p.off+int64(start))
}

// mostPadding returns how much padding place may put before a batch that follows another one.
// Caller holds mu.
func (s *Store) mostPadding(b *Batch) int64 {
	if block := int64(s.active.head.block); int64(b.Bytes()) < block {
		return block
	}
	return 0
}
