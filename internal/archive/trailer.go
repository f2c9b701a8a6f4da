package archive

import (
	"encoding/binary"
	"hash/crc32"
	"math/bits"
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

// newTrailer takes the header of an object, and the checksums of its stored block and its index.
func newTrailer(h head, blockCRC, indexCRC uint32, indexBytes int) trailer {
	var header [headBytes]byte
	putHead(header[:], h)
	throughBlock := joinCRC(crc(header[:]), blockCRC, h.stored)
	return trailer{
		head:      h,
		groups:    indexBytes / int(entrySize(h.compression, h.positions)),
		indexCRC:  indexCRC,
		objectCRC: joinCRC(throughBlock, indexCRC, uint64(indexBytes)),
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
	for n := secondBytes; n > 0; n &= n - 1 {
		first = multiplyCRC(first, shiftsCRC[bits.TrailingZeros64(n)])
	}
	return first ^ second
}

// shiftsCRC has the factors for 1, 2, 4 and so on further bytes.
var shiftsCRC = func() (factors [64]uint32) {
	factors[0] = 1 << (31 - 8) // x to the power of 8; the highest bit is the constant term
	for i := 1; i < len(factors); i++ {
		factors[i] = multiplyCRC(factors[i-1], factors[i-1])
	}
	return factors
}()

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
