//go:build linux

package main

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"

	"github.com/btrlog/btrlog/lab/rig/realdata"
)

// A record consists of its number, its length and bytes derived from the number. Any reader can
// therefore verify every byte. The first eight of these bytes mark the record for findRecords. The
// others are of all the kinds that users store.

const (
	recordHeader = 12
	recordStream = 0x746f7274757265
)

func makeRecord(number uint64, size int) []byte {
	b := make([]byte, max(size, recordHeader))
	binary.LittleEndian.PutUint64(b, number)
	binary.LittleEndian.PutUint32(b[8:], uint32(len(b)))
	fill(b[recordHeader:], number)
	return b
}

func fill(b []byte, number uint64) {
	x := rand.NewPCG(number, recordStream).Uint64()
	n := copy(b, binary.LittleEndian.AppendUint64(nil, x))
	realdata.Fill(b[n:], realdata.Kind(x%uint64(realdata.Kinds)), number)
}

// checkRecord returns a record's number and a description of any corruption.
func checkRecord(b []byte) (number uint64, bad string) {
	if len(b) < recordHeader {
		return 0, fmt.Sprintf("a record of %d bytes, none is that short", len(b))
	}
	number = binary.LittleEndian.Uint64(b)
	if n := binary.LittleEndian.Uint32(b[8:]); int(n) != len(b) {
		return number, fmt.Sprintf("record %x has %d bytes, it was appended with %d", number, len(b), n)
	}
	want := make([]byte, len(b)-recordHeader)
	fill(want, number)
	for i, c := range want {
		if b[recordHeader+i] != c {
			return number, fmt.Sprintf("record %x, byte %d of %d is not what was appended",
				number, recordHeader+i, len(b))
		}
	}
	return number, ""
}
