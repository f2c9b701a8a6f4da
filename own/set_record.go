package own

import (
	"encoding/binary"
	"fmt"

	"github.com/btrlog/btrlog"
)

// recordKind is the first byte of each record in a set. docs/format/SETS.md describes them.
type recordKind byte

const (
	dataRecord       recordKind = 1 // a record of the program
	fillerRecord     recordKind = 2 // takes the position of a record that was too large
	takeoverRecord   recordKind = 3 // an owner's first record in each member
	checkpointRecord recordKind = 4
)

// rosterOffset is where the IDs begin, behind the kind, a position and their number.
const rosterOffset = 1 + 8 + 2

// roster has the IDs of a set's members, and then that of its checkpoints' log.
type roster []btrlog.LogID

// setRecord is a decoded record.
type setRecord struct {
	kind recordKind
	data []byte // the program's record or snapshot
	// through is the last position of the state that a takeover continues, or that a snapshot has.
	through btrlog.Position
	roster  roster
}

// encode returns the record of a takeover or of a checkpoint.
func (r roster) encode(kind recordKind, through btrlog.Position, snapshot []byte) []byte {
	out := binary.BigEndian.AppendUint64([]byte{byte(kind)}, uint64(through))
	out = binary.BigEndian.AppendUint16(out, uint16(len(r))) //nolint:gosec // see MaxMembers
	for _, id := range r {
		out = binary.BigEndian.AppendUint64(out, uint64(id))
	}
	return append(out, snapshot...)
}

var errNoSetRecord = fmt.Errorf("%w: this is no record of a set; upgrade if a newer release has written it, or "+
	"give up a stray record with 'btrlog log discard'", btrlog.ErrInvalid)

func decodeSetRecord(stored []byte) (r setRecord, _ error) {
	if len(stored) == 0 {
		return r, errNoSetRecord
	}
	r.kind = recordKind(stored[0])
	if r.kind == dataRecord || r.kind == fillerRecord {
		r.data = stored[1:]
		return r, nil
	}
	if r.kind != takeoverRecord && r.kind != checkpointRecord || len(stored) < rosterOffset {
		return r, errNoSetRecord
	}

	r.through = btrlog.Position(binary.BigEndian.Uint64(stored[1:]))
	r.data = stored[rosterOffset:]
	for range binary.BigEndian.Uint16(stored[rosterOffset-2:]) {
		if len(r.data) < 8 {
			return r, errNoSetRecord
		}
		r.roster = append(r.roster, btrlog.LogID(binary.BigEndian.Uint64(r.data)))
		r.data = r.data[8:]
	}
	return r, nil
}
