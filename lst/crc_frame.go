package lst

import "hash/crc32"

// joinFrom is the size of a payload from which joining its checksum is cheaper than reading it.
const joinFrom = 2 << 10

// bodySum returns the checksum of the batch's frame body. The large payloads already have their
// checksums, so only the bytes between them are read.
func (b *Batch) bodySum(body []byte) uint32 {
	if len(body) < joinFrom*len(b.ops)/2 {
		return checksum(body)
	}

	var sum uint32
	var shift crcShift
	done := 0
	for i := range b.ops {
		op := &b.ops[i]
		if !op.isRecord() || op.n < joinFrom {
			continue
		}
		if shift.bytes != op.n {
			shift = shiftBy(op.n)
		}
		sum = crc32.Update(sum, castagnoli, body[done:op.off])
		sum = multiplyCRC(sum, shift.factor) ^ op.crc
		done = op.off + op.n
	}
	return crc32.Update(sum, castagnoli, body[done:])
}

// crcShift moves a checksum over some bytes. A CRC is the remainder of a polynomial, so the
// checksum of a‖b is that of a times x^(8·len(b)), plus that of b.
type crcShift struct {
	bytes  int
	factor uint32
}

// crcOne is the polynomial 1. The highest bit of a CRC holds the lowest power.
const crcOne = 1 << 31

// shiftFactors[k][n] is the factor for n·256^k bytes.
var shiftFactors = func() (factors [3][256]uint32) {
	step := uint32(crcOne >> 8) // x^8
	for k := range factors {
		power := uint32(crcOne)
		for n := range factors[k] {
			factors[k][n] = power
			power = multiplyCRC(power, step)
		}
		step = power
	}
	return factors
}()

// shiftBy takes the length of a payload, which is below 2^24.
func shiftBy(bytes int) crcShift {
	factor := multiplyCRC(shiftFactors[0][bytes&255], shiftFactors[1][bytes>>8&255])
	if high := bytes >> 16; high != 0 {
		factor = multiplyCRC(factor, shiftFactors[2][high])
	}
	return crcShift{bytes: bytes, factor: factor}
}

// multiplyCRC multiplies two polynomials modulo that of CRC-32C.
func multiplyCRC(a, b uint32) (product uint32) {
	for range 32 {
		product ^= b & -(a >> 31)
		a <<= 1
		b = b>>1 ^ crc32.Castagnoli&-(b&1)
	}
	return product
}
