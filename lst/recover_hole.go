package lst

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"math/bits"

	"github.com/btrlog/btrlog/lst/vfs"
)

// A read that meets a write sees any part of the written bytes, and zeros in place of the rest.
// Those zeros are a hole. A reader does not lock a page of the cache while it copies it, so a hole
// can begin and end anywhere in a frame. This holds in Direct mode too, where unforced commits go
// through the page cache.
//
// Data has zeros of its own, and must not make damage look like a hole. So zeros count only where
// no checksum vouches for them, and not if a single flipped bit explains the fault as well.

const (
	holeBytes = 16   // a processor copies at least so much at a time
	holePage  = 4096 // the page cache holds direct writes back, or shows them, in these units
)

// lacksHeader reports whether a hole explains why a segment has no valid header.
func lacksHeader(f vfs.File, number uint32) (bool, error) {
	raw, err := readForHoles(f, 0, headerBytes)
	if err != nil {
		return false, err
	}
	_, invalid := decodeHeader(raw[:headerBytes], number)
	return invalid != "" && hasHole(raw, 0, headerBytes), nil
}

// lacksFrame reports whether a hole explains why there is no valid frame at an offset.
func (s *recSegment) lacksFrame(f vfs.File, off int64) (bool, error) {
	at := mkpos(s.number, off)
	restOfBlock := alignUp(off, int64(s.head.block)) - off
	raw, err := readForHoles(f, off, max(frameHeadBytes, restOfBlock))
	if err != nil {
		return false, err
	}

	head, ok := readFrameHead(raw, at, s.head.salt)
	if !ok {
		flippedInPadding := bitsIn(raw[:restOfBlock]) == 1
		return !flippedInPadding && lacksHead(raw, at, s.head.salt), nil
	}

	length := frameHeadBytes + int64(head.length)
	if off+length > s.size {
		return false, nil // the copy ends within this frame, like a store after a crash
	}
	if raw, err = readForHoles(f, off, length); err != nil {
		return false, err
	}
	return lacksBody(raw, head, at, s.head.salt), nil
}

// lacksHead judges a frame whose head is invalid.
func lacksHead(raw []byte, at pos, salt uint32) bool {
	if _, flipped := repairFrameHead(bytes.Clone(raw[:frameHeadBytes]), at, salt); flipped {
		return false
	}
	// A hole at the start may be short, because the frame before it was already there.
	start := raw[:holeBytes-at.off()%holeBytes]
	return allZero(start) || hasHole(raw, 0, frameHeadBytes)
}

// lacksBody judges a frame whose head is valid.
func lacksBody(raw []byte, head frameHead, at pos, salt uint32) bool {
	end := frameHeadBytes + int(head.length)
	body := raw[frameHeadBytes:end]

	hole, page := false, false
	for _, part := range unverifiedParts(body, head.kind, at+frameHeadBytes, salt) {
		from, to := frameHeadBytes+part.from, frameHeadBytes+part.to
		hole = hole || hasHole(raw, from, to)
		page = page || hasZeroPage(raw[from:to], at.off()+int64(from))
	}

	// A missing page needs no second look. In a frame of a megabyte, one hole in 500 would change
	// the checksum just as some flipped bit does.
	return page || hole && flippedBit(body, checksum(body)^head.crc^bind(at, salt)) < 0
}

// bodyPart is a range of bytes in the body of a frame.
type bodyPart struct{ from, to int }

// unverifiedParts returns the parts of a body outside the records whose own checksum matches. That
// checksum also vouches for itself and for the stream, the sequence and the length before it.
func unverifiedParts(body []byte, kind frameKind, at pos, salt uint32) []bodyPart {
	var parts []bodyPart
	from := 0
	if kind == kindBatch {
		// A hole can end the decoding. All that follows is then unverified.
		_ = decodeOps(body, func(op *batchOp) error {
			end := op.off + op.n
			if !op.isRecord() || !recordOK(body[op.off-recordCRCBytes:end], at+pos(op.off), salt, op.stream, op.seq) {
				return nil
			}
			if start := recordStart(op); from < start {
				parts = append(parts, bodyPart{from: from, to: start})
			}
			from = end
			return nil
		})
	}
	if from < len(body) {
		parts = append(parts, bodyPart{from: from, to: len(body)})
	}
	return parts
}

// recordStart returns the offset of a record's operation code in the body of its frame.
func recordStart(op *batchOp) int {
	var number [binary.MaxVarintLen64]byte
	head := 1 + binary.PutUvarint(number[:], uint64(op.n)) + recordCRCBytes
	if op.code != opAppendNext {
		head += len(op.stream) + binary.PutUvarint(number[:], op.seq)
	}
	return op.off - head
}

// readForHoles reads n bytes, and those into which a hole at their end would extend. The bytes
// beyond the end of the file are zero.
func readForHoles(f vfs.File, off, n int64) ([]byte, error) {
	raw := make([]byte, n+holeBytes)
	if _, err := f.ReadAt(raw, off); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return raw, nil
}

// hasHole reports whether a run of holeBytes zeros covers any byte of raw[from:to].
func hasHole(raw []byte, from, to int) bool {
	var hole [holeBytes]byte
	around := raw[max(from-(holeBytes-1), 0) : to+holeBytes-1]
	return bytes.Contains(around, hole[:])
}

// hasZeroPage reports whether data, which lies at an offset of its file, has a whole page of zeros.
func hasZeroPage(data []byte, off int64) bool {
	for page := int(alignUp(off, holePage) - off); page+holePage <= len(data); page += holePage {
		if allZero(data[page : page+holePage]) {
			return true
		}
	}
	return false
}

func bitsIn(data []byte) int {
	count := 0
	for _, b := range data {
		count += bits.OnesCount8(b)
	}
	return count
}
