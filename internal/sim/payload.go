package sim

import (
	"encoding/binary"
	"fmt"

	"github.com/btrlog/btrlog/internal/testkit/realdata"
)

// payload is the header of every simulated record. It identifies the append and the record's
// position in the batch.
type payload struct {
	id         uint64
	pos, count uint32
}

const payloadHead = 16

// makePayload returns a record of at least payloadHead bytes. All its bytes derive from the header.
func makePayload(id uint64, pos, count uint32, size int) []byte {
	b := make([]byte, max(size, payloadHead))
	binary.LittleEndian.PutUint64(b, id)
	binary.LittleEndian.PutUint32(b[8:], pos)
	binary.LittleEndian.PutUint32(b[12:], count)
	realdata.Fill(b[payloadHead:], realdata.Kind(id%uint64(realdata.Kinds)), id+uint64(pos))
	return b
}

func parsePayload(b []byte) (payload, bool) {
	if len(b) < payloadHead {
		return payload{}, false
	}
	return payload{
		binary.LittleEndian.Uint64(b), binary.LittleEndian.Uint32(b[8:]), binary.LittleEndian.Uint32(b[12:]),
	}, true
}

func describe(b []byte) string {
	p, ok := parsePayload(b)
	if !ok {
		return fmt.Sprintf("%d bytes", len(b))
	}
	return fmt.Sprintf("record %016x.%d/%d", p.id, p.pos, p.count)
}
