package protocol

import (
	"encoding/binary"
	"fmt"
)

// A record block is the encoded run of records in an Append. The body of a segment object uses the
// same framing. A record's offset in its segment is therefore the sum of EncodedSize over the
// preceding records (A1; paper 4.1: "computed as the prefix sum of payload sizes of preceding
// records").
//
//	+----------------+---------+
//	| u32 len | more | payload |
//	+----------------+---------+
//
// The "more" flag is bit 31 of the length. It is set if the batch continues with the next LSN.

// RecordOverhead is the framing of one record in a block and in a segment body, in bytes.
const RecordOverhead = 4

const moreBit = 1 << 31

// EncodedSize returns how much space a record takes in a block, given a payload of n bytes.
func EncodedSize(n int) int { return RecordOverhead + n }

// AppendRecord appends one record to a block and returns the extended block.
func AppendRecord(block, data []byte, more bool) []byte {
	return append(AppendRecordHead(block, len(data), more), data...)
}

// AppendRecordHead appends what precedes a payload of the given size in a block.
func AppendRecordHead(block []byte, size int, more bool) []byte {
	n := uint32(size)
	if more {
		n |= moreBit
	}
	return binary.LittleEndian.AppendUint32(block, n)
}

// NextRecord splits the first record off a block. The payload aliases the block.
func NextRecord(block []byte) (data []byte, more bool, rest []byte, err error) {
	if len(block) < RecordOverhead {
		return nil, false, nil, fmt.Errorf("%w: record header cut after %d bytes", ErrBadMessage, len(block))
	}
	n := binary.LittleEndian.Uint32(block)
	more = n&moreBit != 0
	n &^= moreBit
	if n > MaxRecordBytes || int(n) > len(block)-RecordOverhead {
		return nil, false, nil, fmt.Errorf("%w: record of %d bytes in a block with %d left",
			ErrBadMessage, n, len(block)-RecordOverhead)
	}
	return block[RecordOverhead : RecordOverhead+n], more, block[RecordOverhead+n:], nil
}

// nextChecked is NextRecord for a block that has passed CheckBlock.
func nextChecked(block []byte) (data []byte, more bool, rest []byte) {
	n := binary.LittleEndian.Uint32(block)
	end := RecordOverhead + n&^moreBit
	return block[RecordOverhead:end], n&moreBit != 0, block[end:]
}

// CheckBlock verifies that the block holds exactly the given number of records. This ensures that a
// node never stores part of a run.
func CheckBlock(block []byte, count uint32) error {
	if count == 0 || count > MaxBatchRecords {
		return fmt.Errorf("%w: run of %d records", ErrBadMessage, count)
	}
	rest := block
	for range count {
		var err error
		if _, _, rest, err = NextRecord(rest); err != nil {
			return err
		}
	}
	if len(rest) != 0 {
		return fmt.Errorf("%w: %d bytes after the last record of a run", ErrBadMessage, len(rest))
	}
	return nil
}

// maxStoredHead is the maximum size of the header that a node stores before each payload. The
// header holds flags, the record's position in its segment, and the watermark that arrived with the
// record. The watermark thus becomes durable in the same commit as the data (R10).
//
//	| flags u8 | uvarint lsn−segStart | uvarint segOff | uvarint max(0, lsn−cLSN) |
//
// Zero in the last field means no watermark.
const maxStoredHead = 1 + 3*binary.MaxVarintLen64

const (
	storedMore = 1 << 0
	// storedVersion occupies the high bits of the flags and distinguishes this layout from future
	// ones.
	storedVersion     = 1 << 4
	storedVersionMask = 0xf0
)

func appendStoredHead(dst []byte, lsn, segStart LSN, segOff uint64, clsn LSN, more bool) []byte {
	flags := byte(storedVersion)
	if more {
		flags |= storedMore
	}
	dst = append(dst, flags)
	dst = binary.AppendUvarint(dst, uint64(lsn-segStart))
	dst = binary.AppendUvarint(dst, segOff)
	var behind uint64
	if clsn < lsn {
		behind = uint64(lsn - clsn)
	}
	return binary.AppendUvarint(dst, behind)
}

// Stored is the decoded form of a stored record.
type Stored struct {
	Record
	CLSN LSN // the watermark that arrived with the record; zero if there was no usable one
}

// DecodeStored decodes the value that a node stores for the given LSN and label. The result's Data
// aliases value.
func DecodeStored(lsn LSN, label Epoch, value []byte) (Stored, error) {
	bad := func(what string) (Stored, error) {
		return Stored{}, fmt.Errorf("%w: stored record %d@%d: %s", ErrBadMessage, lsn, label, what)
	}
	if len(value) < 1 || value[0]&storedVersionMask != storedVersion {
		return bad("unknown layout")
	}
	flags, rest := value[0], value[1:]
	var f [3]uint64
	for i := range f {
		v, n := binary.Uvarint(rest)
		if n <= 0 {
			return bad("head cut short")
		}
		f[i], rest = v, rest[n:]
	}
	if f[0] >= uint64(lsn) || f[2] > uint64(lsn) || f[1] > MaxSegmentBytes+MaxBlockBytes {
		return bad("head out of bounds")
	}
	s := Stored{
		Record: Record{
			LSN:      lsn,
			Label:    label,
			More:     flags&storedMore != 0,
			SegStart: lsn - LSN(f[0]),
			SegOff:   f[1],
			Data:     rest,
		},
	}
	if f[2] != 0 {
		s.CLSN = lsn - LSN(f[2])
	}
	return s, nil
}
