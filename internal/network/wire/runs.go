package wire

import (
	"encoding/binary"
	"slices"

	"github.com/btrlog/btrlog/internal/protocol"
)

// A reply's records are encoded as runs. A run is one header followed by a record block, as in an
// Append. It covers consecutive LSNs with the same label and segment. The message header holds the
// total record count.

// RunBytes is the size of a run header in a reply: first LSN, label, segment start, segment offset
// and count. Consecutive records with the same label and segment share one header. So a record
// needs at most RunBytes + protocol.EncodedSize.
const RunBytes = 4*8 + 4

// follows reports whether r continues the run of p, so that only its payload needs encoding.
func follows(p, r *protocol.Record) bool {
	return r.LSN == p.LSN+1 && r.Label == p.Label && r.SegStart == p.SegStart &&
		r.SegOff == p.SegOff+uint64(protocol.EncodedSize(len(p.Data)))
}

// checkRun validates a run header. The limits rule out overflow, because a run adds at most
// MaxReplyRecords records of MaxRecordBytes each.
func checkRun(k protocol.Kind, r *protocol.Record, count uint32) error {
	if r.LSN == 0 || r.LSN > protocol.MaxLSN-protocol.LSN(count)+1 {
		return badField(k, "run", "%d records from LSN %d", count, r.LSN)
	}
	if r.SegOff > protocol.MaxSegmentBytes+protocol.MaxBlockBytes {
		return badField(k, "run", "LSN %d at offset %d, a segment has at most %d bytes",
			r.LSN, r.SegOff, protocol.MaxSegmentBytes)
	}
	return nil
}

// Runs encodes the records of one reply as they are read, so that the sender keeps no list of them.
// Call Reset before the first Add.
type Runs struct {
	kind    protocol.Kind
	block   []byte
	records int
	err     error

	first   protocol.Record // of the current run, without its payload
	last    protocol.Record // of the current run; only the length of its payload is used
	length  uint32          // of the current run
	countAt int             // where the block has that length
}

// Reset begins the records for a request of the given kind. It keeps the memory of the last ones.
func (r *Runs) Reset(kind protocol.Kind) { *r = Runs{kind: kind, block: r.block[:0]} }

// Grow makes room for so many more bytes.
func (r *Runs) Grow(bytes int) { r.block = slices.Grow(r.block, bytes) }

// Add copies one more record. AppendFrame reports a record that cannot be encoded.
func (r *Runs) Add(rec *protocol.Record) {
	if r.length == 0 || !follows(&r.last, rec) {
		r.endRun()
		r.first = protocol.Record{LSN: rec.LSN, Label: rec.Label, SegStart: rec.SegStart, SegOff: rec.SegOff}
		r.block = u64s(r.block, uint64(rec.LSN), uint64(rec.Label), uint64(rec.SegStart), rec.SegOff)
		r.countAt = len(r.block)
		r.block = binary.LittleEndian.AppendUint32(r.block, 0)
	}
	if len(rec.Data) > protocol.MaxRecordBytes {
		r.err = badField(r.kind, "records", "record %d has %d bytes, at most %d",
			rec.LSN, len(rec.Data), protocol.MaxRecordBytes)
		return
	}
	r.block = protocol.AppendRecord(r.block, rec.Data, rec.More)
	r.last = *rec
	r.length++
	r.records++
}

func (r *Runs) endRun() {
	if r.length > 0 && r.err == nil {
		r.err = checkRun(r.kind, &r.first, r.length)
		binary.LittleEndian.PutUint32(r.block[r.countAt:], r.length)
	}
	r.length, r.last = 0, protocol.Record{} // a pooled Runs must not keep the payload alive
}

func (r *Runs) finish() ([]byte, error) {
	r.endRun()
	if r.records > MaxReplyRecords {
		return nil, badField(r.kind, "records", "%d records, at most %d", r.records, MaxReplyRecords)
	}
	return r.block, r.err
}

// AppendFrame is like the function of that name, for a reply whose records are in r, not in m.
func (r *Runs) AppendFrame(dst []byte, cluster ClusterID, replyTo uint16, m protocol.Reply) ([]byte, error) {
	block, err := r.finish()
	if err != nil {
		return nil, err
	}
	return appendFrame(slices.Grow(dst, frameHint(m)+len(block)), cluster, replyTo, m, block, r.records)
}

// appendRecords encodes the records that a message holds.
func appendRecords(b []byte, k protocol.Kind, rs []protocol.Record) ([]byte, error) {
	r := Runs{kind: k, block: b}
	for i := range rs {
		r.Add(&rs[i])
	}
	return r.finish()
}
