package postgres

import (
	"bytes"
	"encoding/binary"
	"errors"
)

// controlData is what a restore needs to know of a backup's pg_control.
type controlData struct {
	systemID   uint64
	blockBytes int64
	// segmentBlocks is the most blocks that one file of a relation has.
	segmentBlocks int64
	checksums     bool
}

// The layout of ControlFileData, from PostgreSQL's pg_control.h. Fields come and go between
// versions, so parseControl finds its way by those whose values it knows.
const (
	// controlFloat precedes the size of a block and the blocks of a file.
	controlFloat = 1234567.0
	// controlChecksumOffset is the distance from the sizes of the WAL to the version of checksums.
	controlChecksumOffset = 20
	minBlockBytes         = 1 << 10
	maxBlockBytes         = 32 << 10
)

var errControlLayout = errors.New("its pg_control is damaged, or comes from a machine with another byte order")

func parseControl(file []byte, id Identity) (controlData, error) {
	order := binary.NativeEndian
	float, _ := binary.Append(nil, order, float64(controlFloat)) // The type has a fixed size.
	walSizes := order.AppendUint32(order.AppendUint32(nil, uint32(id.PageBytes)), uint32(id.SegmentBytes))

	_, sizes, _ := bytes.Cut(file, float)
	if len(sizes) < 8 {
		return controlData{}, errControlLayout
	}
	_, rest, _ := bytes.Cut(sizes[8:], walSizes)
	if len(rest) < controlChecksumOffset+4 {
		return controlData{}, errControlLayout
	}

	c := controlData{
		systemID:      order.Uint64(file),
		blockBytes:    int64(order.Uint32(sizes)),
		segmentBlocks: int64(order.Uint32(sizes[4:])),
		checksums:     order.Uint32(rest[controlChecksumOffset:]) != 0,
	}
	if c.blockBytes%minBlockBytes != 0 || c.blockBytes == 0 || c.blockBytes > maxBlockBytes || c.segmentBlocks == 0 {
		return controlData{}, errControlLayout
	}
	return c, nil
}
