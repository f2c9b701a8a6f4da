// Package batch reads and checks Kafka's record batches of version 2, in place.
package batch

import (
	"encoding/binary"
	"hash/crc32"
)

// Batch is one batch with its header. All methods but Check need a batch from Split.
type Batch []byte

// The offsets of the header's fields. The checksum covers everything from the attributes on.
const (
	atLength        = 8 // of all that follows this field
	atEpoch         = 12
	atMagic         = 16 // the version
	atCRC           = 17
	atAttributes    = 21
	atLastDelta     = 23 // the last offset less the first
	atFirstTime     = 27
	atMaxTime       = 35
	atProducer      = 43
	atProducerEpoch = 51
	atSequence      = 53
	atCount         = 57
	headerBytes     = 61
)

// The bits of the attributes' lower byte.
const (
	codecBits      = 0x07
	appendTimeBit  = 0x08 // all records have the batch's highest timestamp
	transactionBit = 0x10
	controlBit     = 0x20 // a marker of a transaction
)

var (
	order      = binary.BigEndian
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

func (b Batch) i32(at int) int32 { return int32(order.Uint32(b[at:])) }
func (b Batch) i64(at int) int64 { return int64(order.Uint64(b[at:])) }
func (b Batch) flags() byte      { return b[atAttributes+1] }

// Split returns the first batch, or nil if there is no whole one.
func Split(data []byte) (first Batch, rest []byte) {
	if len(data) >= headerBytes {
		if n := int(Batch(data).i32(atLength)) + atEpoch; n >= headerBytes && n <= len(data) {
			return data[:n:n], data[n:]
		}
	}
	return nil, data
}

// Base returns the first offset.
func (b Batch) Base() int64 { return b.i64(0) }

// Offsets returns how many offsets the batch spans. After a compaction, it has fewer records.
func (b Batch) Offsets() int64 { return int64(b.i32(atLastDelta)) + 1 }

// End returns the offset behind the batch.
func (b Batch) End() int64 { return b.Base() + b.Offsets() }

// Records returns how many records the batch has.
func (b Batch) Records() int32 { return b.i32(atCount) }

// Empty reports whether a compaction has left no record.
func (b Batch) Empty() bool { return b.Records() == 0 }

// MaxTime returns the highest timestamp.
func (b Batch) MaxTime() int64 { return b.i64(atMaxTime) }

// LeaderEpoch returns what Place has set.
func (b Batch) LeaderEpoch() int32 { return b.i32(atEpoch) }

// Producer returns a negative id if the producer is not idempotent.
func (b Batch) Producer() (id int64, epoch int16, sequence int32) {
	return b.i64(atProducer), int16(order.Uint16(b[atProducerEpoch:])), b.i32(atSequence)
}

// Place sets the two fields that the checksum excludes.
func (b Batch) Place(base int64, leaderEpoch int32) {
	order.PutUint64(b, uint64(base))
	order.PutUint32(b[atEpoch:], uint32(leaderEpoch))
}

func (b Batch) checksum() uint32 { return crc32.Checksum(b[atAttributes:], castagnoli) }

// Intact reports whether the checksum matches.
func (b Batch) Intact() bool { return b.checksum() == order.Uint32(b[atCRC:]) }

// seal completes the header of a batch that was changed. The checksum goes last.
func (b Batch) seal(maxTime int64) {
	order.PutUint64(b[atMaxTime:], uint64(maxTime))
	order.PutUint32(b[atLength:], uint32(len(b)-atEpoch))
	order.PutUint32(b[atCRC:], b.checksum())
}

// Placeholder returns a batch of one offset without a record, as a compaction may leave it.
func Placeholder() Batch {
	b := make(Batch, headerBytes)
	b[atMagic] = 2
	for i := atFirstTime; i < atCount; i++ { // −1 for both times, and for the producer's three fields
		b[i] = 0xff
	}
	b.seal(-1)
	return b
}

// Record is valid during the call that gets it. A key or a value that is null is nil.
type Record struct {
	Offset, Time int64
	Key, Value   []byte
	raw          []byte // the whole record, for Filter
}

// cursor reads varints. After the first fault, it stays bad.
type cursor struct {
	rest []byte
	bad  bool
}

func (c *cursor) number(maxBytes int) int64 {
	v, n := binary.Varint(c.rest)
	c.rest = c.rest[max(n, 0):]
	c.bad = c.bad || n <= 0 || n > maxBytes
	return v
}

// bytes reads a length and so many bytes. The length −1 gives nil.
func (c *cursor) bytes() (field []byte) {
	n := c.number(binary.MaxVarintLen32)
	if n < -1 || n > int64(len(c.rest)) {
		c.bad = true
	}
	if !c.bad && n >= 0 {
		field = c.rest[:n]
		c.rest = c.rest[n:]
	}
	return field
}

// Each calls visit for each record, until that fails.
func (b Batch) Each(visit func(Record) error) error {
	data, done, err := decompress(b.flags()&codecBits, b[headerBytes:])
	defer done()
	all := cursor{rest: data}
	for left := b.i32(atCount); left > 0 && err == nil; left-- {
		start := all.rest
		body := all.bytes()
		if len(body) == 0 {
			return invalid("It has fewer records than its count.")
		}
		c := cursor{rest: body[1:]} // the first byte has unused attributes
		r := Record{raw: start[:len(start)-len(all.rest)]}
		r.Time = b.i64(atFirstTime) + c.number(binary.MaxVarintLen64)
		r.Offset = b.Base() + c.number(binary.MaxVarintLen32)
		r.Key = c.bytes()
		r.Value = c.bytes()
		headers := c.number(binary.MaxVarintLen32)
		for ; headers > 0; headers-- {
			if key := c.bytes(); key == nil {
				break
			}
			c.bytes() // its value
		}
		if c.bad || headers != 0 || len(c.rest) > 0 {
			return invalid("A record is malformed.")
		}
		if b.flags()&appendTimeBit != 0 {
			r.Time = b.MaxTime()
		}
		err = visit(r)
	}
	if err == nil && len(all.rest) > 0 {
		return invalid("It has more records than its count.")
	}
	return err
}

// Filter returns a batch with the same offsets and compression, and only some of the records.
func (b Batch) Filter(keep func(Record) bool) (Batch, error) {
	var kept []byte
	count := int32(0)
	latest := int64(-1)
	err := b.Each(func(r Record) error {
		if keep(r) {
			kept = append(kept, r.raw...)
			count++
			latest = max(latest, r.Time)
		}
		return nil
	})
	if err != nil || count == b.i32(atCount) {
		return b, err
	}
	out := append(Batch(nil), b[:headerBytes]...)
	order.PutUint32(out[atCount:], uint32(count))
	if count == 0 {
		out[atAttributes+1] &^= codecBits
	}
	out, err = compress(out.flags()&codecBits, out, kept)
	out.seal(latest)
	return out, err
}
