package raftlst

import (
	"encoding/binary"
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

// Each entry is one record in the log's stream. The record's sequence and checksum serve as the
// entry's index and checksum, so the encoding omits both:
//
//	head u8 │ type u8 │ term uvarint │ time │ commit uvarint │ n uvarint │ extensions n │ data
//
// The bits of head say which parts are present:
//
//	0-2  the type, or typeFollows if the type has its own byte
//	3    extensions
//	4-5  time: none; Unix nanoseconds (8 bytes) and zone; or length and time.Time.AppendBinary
//	6    commit index, as the distance from this entry's index
//	7    always 0; reserved for later versions of the encoding
//
// An entry may be as large as a record, and then leaves no room for these fields. Its record begins
// with overflowMark, and the bytes that do not fit are in a record of a second stream.
const (
	typeMask      = 7
	typeFollows   = 7
	hasExtensions = 1 << 3
	timeNanos     = 1 << 4
	timeBinary    = 2 << 4
	timeMask      = 3 << 4
	hasCommit     = 1 << 6
	laterVersion  = 1 << 7
	overflowMark  = 0xff
)

var errEntry = errors.New("cannot decode the entry")

// appendHead appends the entry's header to dst: all fields except extensions and data. commit is
// the highest index known to be committed, or 0 if it is not tracked. It must not exceed l.Index.
func appendHead(dst []byte, l *raft.Log, commit uint64) []byte {
	at := len(dst)
	dst = append(dst, 0)
	head := byte(min(l.Type, typeFollows))
	if head == typeFollows {
		dst = append(dst, byte(l.Type))
	}
	dst = binary.AppendUvarint(dst, l.Term)
	dst, form := appendTime(dst, l.AppendedAt)
	head |= form
	if commit != 0 {
		head |= hasCommit
		dst = binary.AppendUvarint(dst, l.Index-commit)
	}
	if len(l.Extensions) > 0 {
		head |= hasExtensions
		dst = binary.AppendUvarint(dst, uint64(len(l.Extensions)))
	}
	dst[at] = head
	return dst
}

// firstSecond and lastSecond bound the Unix times that are stored as 64-bit nanoseconds. They lie
// just inside the representable years, 1678 to 2262.
const firstSecond, lastSecond = -9e9, 9e9

// appendTime appends t and returns the head bits for the encoding that it chose. Like raft-boltdb
// and raft-wal, it preserves the zone. UTC is 0, and other zones encode their offset in minutes.
func appendTime(dst []byte, t time.Time) ([]byte, byte) {
	if t.IsZero() {
		return dst, 0
	}
	zone := uint64(0)
	if t.Location() != time.UTC {
		_, offset := t.Zone()
		if offset%60 != 0 {
			return appendBinary(dst, t)
		}
		zone = zigzag(int64(offset/60)) + 1
	}
	if s := t.Unix(); s < firstSecond || s > lastSecond {
		return appendBinary(dst, t)
	}
	dst = binary.LittleEndian.AppendUint64(dst, uint64(t.UnixNano()))
	return binary.AppendUvarint(dst, zone), timeNanos
}

func appendBinary(dst []byte, t time.Time) ([]byte, byte) {
	at := len(dst)
	out, err := t.AppendBinary(append(dst, 0))
	if err != nil {
		return appendTime(dst, t.UTC()) // the zone offset is out of range; keep the instant
	}
	out[at] = byte(len(out) - at - 1)
	return out, timeBinary
}

func zigzag(v int64) uint64   { return uint64(v<<1) ^ uint64(v>>63) }
func unzigzag(u uint64) int64 { return int64(u>>1) ^ -int64(u&1) }

// decode parses p into l and returns the commit index stored in the entry. l keeps references to p.
func decode(p []byte, index uint64, l *raft.Log) (commit uint64, err error) {
	r := reader{p: p}
	head := r.byte()
	if head&laterVersion != 0 {
		return 0, errors.New("the entry was written by a newer version of raftlst; upgrade the module")
	}
	kind := head & typeMask
	if kind == typeFollows {
		kind = r.byte()
	}
	term := r.uvarint()
	at := r.time(head & timeMask)
	if head&hasCommit != 0 {
		commit = index - r.uvarint()
	}
	var extensions []byte
	if head&hasExtensions != 0 {
		extensions = r.bytes(r.uvarint())
	}
	data := r.bytes(uint64(len(r.p)))
	if r.bad || commit > index {
		return 0, errEntry
	}
	*l = raft.Log{
		Index: index, Term: term, Type: raft.LogType(kind), Data: data, Extensions: extensions, AppendedAt: at,
	}
	return commit, nil
}

// reader parses an entry. A read past the end returns zero and sets bad.
type reader struct {
	p   []byte
	bad bool
}

// bytes returns the next n bytes, or nil if n is 0. The slice has no spare capacity, so appending
// to it cannot overwrite the following bytes.
func (r *reader) bytes(n uint64) []byte {
	if n > uint64(len(r.p)) {
		r.bad, r.p = true, nil
		return nil
	}
	b := r.p[:n:n]
	r.p = r.p[n:]
	if n == 0 {
		return nil
	}
	return b
}

func (r *reader) byte() byte {
	if b := r.bytes(1); b != nil {
		return b[0]
	}
	return 0
}

func (r *reader) uvarint() uint64 {
	v, n := binary.Uvarint(r.p)
	if n <= 0 {
		r.bad, r.p = true, nil
		return 0
	}
	r.p = r.p[n:]
	return v
}

func (r *reader) time(form byte) (t time.Time) {
	switch form {
	case 0:
	case timeNanos:
		b := r.bytes(8)
		zone := r.uvarint()
		if r.bad {
			break
		}
		t = time.Unix(0, int64(binary.LittleEndian.Uint64(b)))
		if zone == 0 {
			return t.UTC()
		}
		seconds := int(unzigzag(zone-1)) * 60
		if _, local := t.Zone(); local != seconds {
			t = t.In(time.FixedZone("", seconds))
		}
	case timeBinary:
		if err := t.UnmarshalBinary(r.bytes(uint64(r.byte()))); err != nil {
			r.bad = true
		}
	default:
		r.bad = true
	}
	return t
}
