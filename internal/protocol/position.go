package protocol

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// Position is a number that the application attaches to a record. In a log with the Positions
// option, each payload begins with its position, in little-endian order. Replication and recovery
// treat those bytes like any others, so a record cannot be separated from its position.
type Position uint64

// PositionBytes is the size of a position in a payload.
const PositionBytes = 8

// ErrPosition means that an append has a position that the log cannot accept. No LSN was assigned.
var ErrPosition = errors.New("position refused")

// Mark states the position that a log had reached at an LSN. The zero Mark is the start of a log.
type Mark struct {
	LSN      LSN      `json:"lsn"`
	Position Position `json:"position,string"` // many JSON tools lose the low bits of large numbers
}

// SplitPosition splits a payload into its position and the application's data. If the payload is
// too short to hold a position, SplitPosition returns position zero and the whole payload. No
// writer produces a payload that short.
func SplitPosition(payload []byte) (Position, []byte) {
	if len(payload) < PositionBytes {
		return 0, payload
	}
	return Position(binary.LittleEndian.Uint64(payload)), payload[PositionBytes:]
}

// positions is the state that a Writer keeps for a log with positions.
type positions struct {
	bytes     int // PositionBytes, or 0 if the log has no positions
	last      Position
	committed Position
	scratch   [PositionBytes]byte
}

// payload builds a record's payload from the writer's latest position and the given data. It reuses
// buf if that is big enough.
func (p *positions) payload(buf, data []byte) []byte {
	if cap(buf) < PositionBytes+len(data) && len(data) > 0 {
		buf = p.scratch[:] // append outgrows it with one allocation, and clears no memory first
	}
	return append(binary.LittleEndian.AppendUint64(buf[:0], uint64(p.last)), data...)
}

// AppendAt appends the records in recs as one batch at the given position. If recs is nil, it
// appends the single record rec instead. If the append fails, the writer's position is unchanged.
func (w *Writer) AppendAt(now Time, pos Position, rec []byte, recs [][]byte) (first, last LSN, err error) {
	before := w.positions.last
	switch {
	case w.positions.bytes == 0:
		return 0, 0, fmt.Errorf("%w: the log was created without positions", ErrPosition)
	case pos < before:
		return 0, 0, fmt.Errorf("%w: %d is below the log's last position, %d", ErrPosition, pos, before)
	}
	w.positions.last = pos
	if recs == nil {
		first, err = w.Append(now, rec)
		last = first
	} else {
		first, last, err = w.AppendBatch(now, recs)
	}
	if err != nil {
		w.positions.last = before
	}
	return first, last, err
}

// CommittedPosition returns the position of the last committed record.
func (w *Writer) CommittedPosition() Position { return w.positions.committed }

// CachedPosition returns the position of a record that Cached has just returned.
func (w *Writer) CachedPosition(x LSN) Position {
	data, _ := w.payload(x)
	pos, _ := SplitPosition(data[:w.positions.bytes])
	return pos
}

// notePosition remembers the position at the watermark, before the ring can evict that record.
func (w *Writer) notePosition() {
	if w.positions.bytes != 0 && w.committed >= w.low {
		w.positions.committed, _ = SplitPosition(w.slot(w.committed).data)
	}
}
