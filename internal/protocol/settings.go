package protocol

import (
	"encoding/binary"
	"fmt"
)

// AddedOptions is the extension point for log options that nodes must know. A field added here is
// stored in the log's metadata, sent with Activate, and kept in each node's state value for the
// log. Adding a field does not require a new version of any format. For example:
//
//	SyncEvery uint32 `json:"sync_every,omitempty"`
//
// The order of the fields defines the encoding, so add new fields at the end and never remove one.
// Each field must have a fixed-size type, such as uint32 or bool. Its zero value must select the
// behaviour of older programs, and a log may set it only at a new format level (see
// internal/base/release). If an older program does not know a field, it refuses the logs that set
// the field but still handles all other logs.
type AddedOptions struct {
	// Positions means that every payload begins with a Position.
	Positions bool `json:"positions,omitempty"`
	// KeyRing, if not zero, means that clients encrypt every record with a key from the key ring
	// that has this ID.
	KeyRing KeyRingID `json:"key_ring,omitempty"`
	// Survive is the log's profile. Unlike the other options, it can change with the ensemble.
	Survive Profile `json:"survive,omitempty"`
}

// AppendAdded appends the options to b as the last field of a message or state value. The encoding
// is a length byte followed by the fields in order, little-endian, with trailing zero bytes
// removed. If no option is set, nothing is appended, so older programs can read the result.
func (o *AddedOptions) AppendAdded(b []byte) []byte {
	if *o == (AddedOptions{}) {
		return b
	}
	return appendFields(b, o)
}

// ReadAdded decodes the output of AppendAdded. b must extend to the end of the message or state
// value.
func (o *AddedOptions) ReadAdded(b []byte) error { return readFields(b, o) }

func appendFields(b []byte, fields any) []byte {
	start := len(b)
	b, err := binary.Append(append(b, 0), binary.LittleEndian, fields)
	if err != nil {
		panic(fmt.Sprintf("protocol: an added option has no fixed size: %v", err))
	}
	for len(b) > start && b[len(b)-1] == 0 {
		b = b[:len(b)-1]
	}
	if len(b) > start {
		b[start] = byte(len(b) - start - 1)
	}
	return b
}

func readFields(b []byte, fields any) error {
	switch {
	case len(b) == 0:
		return nil
	case len(b) == 1 || int(b[0]) != len(b)-1 || b[len(b)-1] == 0:
		return fmt.Errorf("%w: %d trailing bytes are not valid options", ErrBadMessage, len(b))
	case len(b)-1 > binary.Size(fields):
		return fmt.Errorf("%w: the log has an option that this program does not know: upgrade it", ErrBadMessage)
	}
	all := make([]byte, binary.Size(fields))
	copy(all, b[1:])
	_, err := binary.Decode(all, binary.LittleEndian, fields)
	return err
}
