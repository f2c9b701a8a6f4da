// Package export writes and reads the export files of logs; see docs/format/EXPORT.md.
package export

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/btrlog/btrlog/internal/protocol"
)

// An export file is a header followed by records; see docs/format/EXPORT.md. It can be read without
// a cluster. A truncated export can be resumed after its last complete record.
const (
	Magic            = "BTRLGEXP"
	versionPlain     = 1
	versionPositions = 2 // the version in which each record's data begins with its position
	versionEncrypted = 3 // the version with encrypted records; a flag says if they have positions
	HeadBytes        = 24
	frameBytes       = 24
	End              = uint32(0xffffffff) // length field of the end marker
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Record is one record of an export.
type Record struct {
	LSN      protocol.LSN
	Epoch    protocol.Epoch
	Position protocol.Position
	Data     []byte
}

// Head returns the header of a log's export.
func Head(id protocol.LogID, positions, encrypted bool) []byte {
	version := uint16(versionPlain)
	flags := byte(0)
	switch {
	case encrypted && positions:
		version = versionEncrypted
		flags = 1
	case encrypted:
		version = versionEncrypted
	case positions:
		version = versionPositions
	}
	b := append(make([]byte, 0, HeadBytes), Magic...)
	b = binary.LittleEndian.AppendUint16(b, version)
	b = append(b, flags, 0)
	b = binary.LittleEndian.AppendUint64(b, uint64(id))
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// Append appends a record frame to b. If length is End, the frame is the end marker and
// lsn is the last exported LSN.
func Append(b []byte, lsn protocol.LSN, epoch protocol.Epoch, length uint32, data []byte) []byte {
	from := len(b)
	b = binary.LittleEndian.AppendUint64(b, uint64(lsn))
	b = binary.LittleEndian.AppendUint64(b, uint64(epoch))
	b = binary.LittleEndian.AppendUint32(b, length)
	sum := crc32.Update(crc32.Checksum(b[from:], castagnoli), castagnoli, data)
	return append(binary.LittleEndian.AppendUint32(b, sum), data...)
}

// Encoder builds record frames in buffers that it reuses.
type Encoder struct {
	Positions   bool
	frame, data []byte
}

// Encode returns a record's frame, which is valid until the next call.
func (e *Encoder) Encode(rec Record) []byte {
	if e.Positions {
		e.data = append(binary.LittleEndian.AppendUint64(e.data[:0], uint64(rec.Position)), rec.Data...)
		rec.Data = e.data
	}
	e.frame = Append(e.frame[:0], rec.LSN, rec.Epoch, uint32(len(rec.Data)), rec.Data) // at most 8 MiB
	return e.frame
}

// Scan summarizes the contents of an export file.
type Scan struct {
	ID        protocol.LogID
	Encrypted bool
	Positions bool
	Records   int64
	Bytes     int64 // total size of the records
	Last      protocol.LSN
	Whole     bool  // the file ends with the end marker
	Good      int64 // file offset after the last complete record
	LastGood  error // why the bytes after Good are invalid; nil if there are none
}

// With these values of Scan.LastGood, the rest of the file may have intact records.
var (
	ErrDamaged   = errors.New("damaged")
	ErrExtraData = errors.New("extra data follows the end marker")
)

// ErrNoExport means that a file does not begin with the header of an export.
var ErrNoExport = errors.New("not a log export")

// Read reads an export and calls visit for each record, with the summary so far. The
// record's data is valid only during the call. An incomplete ending is reported in the result and
// is not an error, because it is normal for an interrupted or running export.
func Read(r io.Reader, visit func(*Scan, Record) error) (s Scan, err error) {
	in := bufio.NewReaderSize(r, 1<<20)
	var head [HeadBytes]byte
	_, err = io.ReadFull(in, head[:])
	if unlessEnd(err) != nil {
		return s, err
	}
	if err != nil || string(head[:8]) != Magic ||
		crc32.Checksum(head[:20], castagnoli) != binary.LittleEndian.Uint32(head[20:]) {
		return s, ErrNoExport
	}
	v := binary.LittleEndian.Uint16(head[8:])
	if v < versionPlain || v > versionEncrypted {
		return s, fmt.Errorf("the export has format version %d, this program reads up to %d", v, versionEncrypted)
	}
	s.Encrypted = v == versionEncrypted
	s.Positions = v == versionPositions || s.Encrypted && head[10]&1 != 0
	s.ID = protocol.LogID(binary.LittleEndian.Uint64(head[12:]))
	s.Good = HeadBytes
	var frame [frameBytes]byte
	var data []byte
	for {
		if _, err := io.ReadFull(in, frame[:]); err != nil {
			if err != io.EOF {
				s.LastGood = errors.New("it ends within a record")
			}
			return s, unlessEnd(err)
		}
		lsn, n := protocol.LSN(binary.LittleEndian.Uint64(frame[:])), binary.LittleEndian.Uint32(frame[16:])
		end := n == End
		if end {
			n = 0
		}
		if n > protocol.MaxRecordBytes {
			s.LastGood = fmt.Errorf("%w after LSN %d", ErrDamaged, s.Last)
			return s, nil
		}
		if cap(data) < int(n) {
			data = make([]byte, n)
		}
		data = data[:n]
		if _, err := io.ReadFull(in, data); err != nil {
			s.LastGood = errors.New("it ends within a record")
			return s, unlessEnd(err)
		}
		sum := crc32.Update(crc32.Checksum(frame[:20], castagnoli), castagnoli, data)
		if sum != binary.LittleEndian.Uint32(frame[20:]) || s.Records > 0 && !end && lsn <= s.Last {
			s.LastGood = fmt.Errorf("%w after LSN %d", ErrDamaged, s.Last)
			return s, nil
		}
		if end {
			// The file may hold two concatenated exports. Do not report the first as the whole
			// file.
			if _, err := in.ReadByte(); err != io.EOF {
				s.LastGood = ErrExtraData
				return s, err
			}
			s.Whole = true
			return s, nil
		}
		rec := Record{LSN: lsn, Epoch: protocol.Epoch(binary.LittleEndian.Uint64(frame[8:])), Data: data}
		if s.Positions {
			pos, rest := protocol.SplitPosition(data)
			rec.Position, rec.Data = pos, rest
		}
		if visit != nil {
			if err := visit(&s, rec); err != nil {
				return s, err
			}
		}
		s.Records++
		s.Bytes += int64(len(rec.Data))
		s.Last = lsn
		s.Good += frameBytes + int64(n)
	}
}

// unlessEnd returns a read's error, or nil if the file has merely ended.
func unlessEnd(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return nil
	}
	return err
}
