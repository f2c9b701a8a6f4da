package simkit

import (
	"encoding/binary"
	"math/bits"
)

// Digest is a fast checksum for comparing runs and states. It is not cryptographic.
type Digest uint64

// Word adds v to the checksum.
func (d *Digest) Word(v uint64) {
	hi, lo := bits.Mul64(uint64(*d)^v^0x9e3779b97f4a7c15, 0xd6e8feb86659fd93)
	*d = Digest(hi ^ lo + 0x632be59bd9b4e019)
}

// Bytes adds b and its length to the checksum.
func (d *Digest) Bytes(b []byte) {
	d.Word(uint64(len(b)))
	for ; len(b) >= 8; b = b[8:] {
		d.Word(binary.LittleEndian.Uint64(b))
	}
	var last uint64
	for i, c := range b {
		last |= uint64(c) << (8 * i)
	}
	d.Word(last)
}
