package lst

import "unsafe"

// A large batch is written from its own memory, which saves a copy of every record. That needs an
// aligned frame with room behind it for index frames and padding.

// inPlaceFrom is the size of a frame from which its memory is aligned.
const inPlaceFrom = 128 << 10

// newFrame returns an empty frame with at least the given capacity.
func newFrame(size int) []byte {
	if size < inPlaceFrom {
		return make([]byte, 0, size)
	}
	return alignedBuffer(size + frameSlack)
}

// frameSlack is what a write usually needs beyond its batch; see Store.bufferBytes.
const frameSlack = indexRoomBytes + 4*bufferAlign

// holdsWrite reports whether the batch's memory can be the buffer of a write of the given size.
func (b *Batch) holdsWrite(size int) bool {
	return len(b.frame) >= inPlaceFrom && cap(b.frame) >= size &&
		uintptr(unsafe.Pointer(&b.frame[0]))%bufferAlign == 0
}

// borrow makes the frame of b the buffer of the write. The batch must be the write's first frame.
func (p *pending) borrow(b *Batch) {
	p.borrowed = true
	p.ownBuf = p.buf
	p.buf = b.frame[:0]
}

// giveBack ends a loan, because the batch's owner may reuse it.
func (p *pending) giveBack() {
	if p.borrowed {
		p.buf = p.ownBuf
		p.ownBuf = nil
		p.borrowed = false
	}
}
