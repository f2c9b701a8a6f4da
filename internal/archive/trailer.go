package archive

import (
	"encoding/binary"
	"hash/crc32"
)

// appendIndex appends the entries of all groups.
func (t *tail) appendIndex(b []byte) []byte {
	le := binary.LittleEndian
	for i, g := range t.groups {
		b = le.AppendUint32(b, g.delta)
		b = le.AppendUint32(b, g.offset)
		if t.compression != NoCompression {
			b = le.AppendUint32(b, g.stored)
		}
		if t.positions != nil {
			b = le.AppendUint64(b, uint64(t.positions[i]))
		}
		b = le.AppendUint32(b, g.crc)
	}
	return b
}

// plainBlockCRC returns the checksum of the uncompressed record block. It follows from those of
// the groups, so the records need not be read again.
func (t *tail) plainBlockCRC() (sum uint32) {
	for i, g := range t.groups {
		end, _ := t.groupEnd(i, 0)
		sum = joinCRC(sum, g.crc, end-uint64(g.offset))
	}
	return sum
}

// trailer is the end of an object, without its hash.
type trailer struct {
	head   head
	groups int
	// The checksums of the index, and of all bytes before the trailer.
	indexCRC, objectCRC uint32
}

// newTrailer takes the other parts of an object. Of the stored block, it needs only the checksum.
func newTrailer(h head, blockCRC uint32, index []byte) trailer {
	var header [headBytes]byte
	putHead(header[:], h)
	throughBlock := joinCRC(crc(header[:]), blockCRC, h.stored)
	return trailer{
		head:      h,
		groups:    len(index) / int(entrySize(h.compression, h.positions)),
		indexCRC:  crc(index),
		objectCRC: crc32.Update(throughBlock, castagnoli, index),
	}
}

// appendTo appends the trailer of the object with the given hash.
func (t trailer) appendTo(b []byte, hash [HashBytes]byte) []byte {
	le := binary.LittleEndian
	from := len(b)
	b = append(b, hash[:]...)
	b = le.AppendUint32(b, uint32(t.head.content))
	if t.head.compression == NoCompression {
		b = le.AppendUint32(b, 0) // the upper half of content in version 1
	} else {
		b = le.AppendUint32(b, uint32(t.head.stored))
	}
	b = le.AppendUint32(b, uint32(t.groups))
	b = le.AppendUint32(b, crc32.Update(t.indexCRC, castagnoli, b[from:]))
	b = le.AppendUint32(b, crc32.Update(t.objectCRC, castagnoli, b[from:]))
	b = le.AppendUint16(b, t.head.version())
	b = append(b, byte(t.head.compression), 0)
	return append(b, tailMagic...)
}

// joinCRC returns the checksum of two adjacent parts, given their checksums and the length of the
// second. A checksum is a remainder of polynomials, and each further bit multiplies it by x.
func joinCRC(first, second uint32, secondBytes uint64) uint32 {
	factor := uint32(1) << (31 - 8) // x to the power of 8; the highest bit is the constant term
	for n := secondBytes; n > 0; n >>= 1 {
		if n&1 != 0 {
			first = multiplyCRC(first, factor)
		}
		factor = multiplyCRC(factor, factor)
	}
	return first ^ second
}

// multiplyCRC multiplies two polynomials, modulo that of CRC32C.
func multiplyCRC(a, b uint32) (product uint32) {
	for term := uint32(1) << 31; term != 0; term >>= 1 {
		if a&term != 0 {
			product ^= b
		}
		overflow := b & 1
		b >>= 1
		b ^= overflow * crc32.Castagnoli
	}
	return product
}
