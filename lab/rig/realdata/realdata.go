// Package realdata generates the kinds of bytes that users store, for tests and simulations. Random
// bytes alone would hide every place that mistakes a payload for free space or for structure.
package realdata

import (
	"encoding/binary"
	"hash/crc32"
	"math/rand/v2"
)

// Kind is a kind of contents.
type Kind uint8

// The kinds of contents.
const (
	Random   Kind = iota // compressed or encrypted data
	Zeros                // an unused page
	ZeroTail             // a page of a write-ahead log that is partly filled
	Pages                // slotted pages: a header, free space, and rows at the end
	Frames               // the marks and frame heads of our own formats, between runs of zeros
	Kinds                // the number of kinds
)

// Fill fills b with contents of the given kind. They depend only on the seed and the length.
func Fill(b []byte, kind Kind, seed uint64) {
	var r rand.PCG
	r.Seed(seed, uint64(kind))
	upTo := func(n int) int { return int(r.Uint64() % uint64(n+1)) }
	clear(b)
	switch kind {
	case Random:
		random(b, &r)
	case ZeroTail:
		random(b[:upTo(len(b)/2)], &r)
	case Pages:
		const pageBytes, headBytes = 8192, 24
		for ; len(b) > 0; b = b[min(pageBytes, len(b)):] {
			page := b[:min(pageBytes, len(b))]
			random(page[:min(headBytes, len(page))], &r)
			random(page[len(page)-upTo(len(page)/3):], &r)
		}
	case Frames:
		for len(b) > 0 {
			n := copy(b, lookalike(&r))
			b = b[min(len(b), n+upTo(1)*upTo(600)):]
		}
	}
}

func random(b []byte, r *rand.PCG) {
	for ; len(b) >= 8; b = b[8:] {
		binary.LittleEndian.PutUint64(b, r.Uint64())
	}
	for i := range b {
		b[i] = byte(r.Uint64())
	}
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// lookalike returns the mark of a segment file, or a frame of the storage engine. The frame's
// checksums are right, but they are not bound to a position.
func lookalike(r *rand.PCG) []byte {
	x := r.Uint64()
	if x%8 == 0 {
		return []byte("btrlstSG\x02\x01\x00\x00")
	}
	const headBytes, kinds, version = 24, 6, 2
	b := make([]byte, headBytes+x>>8%64)
	random(b[headBytes:], r)
	b[0] = byte(1 + x>>16%kinds)
	b[1] = version
	b[2] = byte(x >> 24 & 1)
	binary.LittleEndian.PutUint32(b[4:], uint32(len(b)-headBytes))
	binary.LittleEndian.PutUint64(b[8:], x>>32%1000<<32) // a claim that is probably beyond the end
	binary.LittleEndian.PutUint32(b[16:], crc32.Checksum(b[headBytes:], castagnoli))
	binary.LittleEndian.PutUint32(b[20:], crc32.Checksum(b[:20], castagnoli))
	return b
}
