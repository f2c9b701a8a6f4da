package shard

import (
	"errors"
	"fmt"
	"slices"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst"
)

// FillReply loads the records of a Fetch or Read reply from the store, and ignores other replies.
// It reads r.Refs in order until the encoded size reaches maxBytes or the request's own limit. It
// always reads at least one record. If it stops early, it lowers Through. It lists any unreadable
// record in Damaged, so that the record counts as unknown rather than absent (P3).
//
// Any goroutine may call FillReply. The view must have been taken after the Commit that returned r.
// The loaded records own their memory.
func FillReply(v lst.View, r *protocol.ReplyOut, maxBytes int) {
	fill(v, r, limit(r, maxBytes), false, nil)
}

// StreamReply is like FillReply, but passes each record to add instead of keeping it in the reply.
// The record and its payload are valid only during that call, so a scan leaves little garbage.
func StreamReply(v lst.View, r *protocol.ReplyOut, maxBytes int, add func(*protocol.Record)) {
	fill(v, r, limit(r, maxBytes), false, add)
}

// ReplyBytes returns an upper bound on the bytes that FillReply would load. The bound may be far
// above maxBytes, because FillReply loads the last record whole even if it crosses the limit.
func ReplyBytes(v lst.View, r *protocol.ReplyOut, maxBytes int) (bytes int) {
	for _, ref := range r.Refs {
		if at, err := v.Locate(streamID(r.Log, ref.Label), uint64(ref.LSN)); err == nil {
			// The stored length includes a head, which FillReply does not count towards its limit.
			if bytes += at.Length; bytes >= limit(r, maxBytes)+len(r.Refs)*recordOverhead {
				break
			}
		}
	}
	return bytes
}

// FillDatagram is like FillReply, but never adds more than maxBytes, so that the reply fits in a
// datagram. If not even the first record fits, FillDatagram sets Through to show that the reply
// covers no records. The client then repeats the request over TCP.
func FillDatagram(v lst.View, r *protocol.ReplyOut, maxBytes int) {
	fill(v, r, limit(r, maxBytes), true, nil)
}

// RunBytes is the overhead that FillDatagram adds to each record's protocol.EncodedSize. It allows
// for the worst case, in which every record starts a new run and needs its own run header.
const RunBytes = 36

func limit(r *protocol.ReplyOut, maxBytes int) int {
	if r.MaxBytes > 0 {
		return min(maxBytes, r.MaxBytes)
	}
	return maxBytes
}

func fill(v lst.View, r *protocol.ReplyOut, maxBytes int, strict bool, add func(*protocol.Record)) {
	records, damaged, through := r.Msg.Lists()
	if records == nil {
		return
	}
	used := 0
	values := refReader{view: v, log: r.Log, refs: r.Refs, maxBytes: maxBytes, lends: add != nil}
	var lent *protocol.Record
	if add != nil {
		lent = new(protocol.Record)
	}
	for i, ref := range r.Refs {
		id := streamID(r.Log, ref.Label)
		if strict {
			// Look up the record's size in the index, to avoid reading a record that does not fit.
			if at, err := v.Locate(id, uint64(ref.LSN)); err == nil &&
				used+at.Length+RunBytes+protocol.RecordOverhead > maxBytes {
				*through = ref.LSN - 1
				r.Refs = r.Refs[:i]
				return
			}
		} else if i > 0 && used >= maxBytes {
			*through = ref.LSN - 1
			r.Refs = r.Refs[:i]
			return
		}
		value, err := values.next()
		if err != nil {
			addDamage(damaged, ref.LSN)
			used += 16
			continue
		}
		s, err := protocol.DecodeStored(ref.LSN, ref.Label, value)
		if err != nil {
			addDamage(damaged, ref.LSN)
			used += 16
			continue
		}
		if add != nil {
			*lent = s.Record
			add(lent)
		} else {
			if len(*records) == 0 { // the others are probably as large as the first
				*records = slices.Grow(*records, min(len(r.Refs), 1+maxBytes/len(value)))
			}
			*records = append(*records, s.Record)
		}
		used += protocol.EncodedSize(len(s.Data))
		if strict {
			used += RunBytes
		}
	}
}

// addDamage adds one LSN to ascending ranges.
func addDamage(rs *[]protocol.Range, lsn protocol.LSN) {
	if n := len(*rs); n > 0 && (*rs)[n-1].To+1 == lsn {
		(*rs)[n-1].To = lsn
		return
	}
	*rs = append(*rs, protocol.Range{From: lsn, To: lsn})
}

// RangeBytes returns the size of the records [seg.First, seg.Last], and the segment offset at which
// they end. It reads only the first and last record. The view v must meet the same condition as in
// NewSource.
func RangeBytes(v lst.View, seg protocol.Segment) (bytes, end uint64, err error) {
	record := func(lsn protocol.LSN) (protocol.Record, error) {
		value, err := v.Get(streamID(seg.Log, seg.Label), uint64(lsn), nil)
		if err != nil {
			return protocol.Record{}, fmt.Errorf("log %v: record %d of label %d: %w", seg.Log, lsn, seg.Label, err)
		}
		s, err := protocol.DecodeStored(lsn, seg.Label, value)
		return s.Record, err
	}
	first, err := record(seg.First)
	if err != nil {
		return 0, 0, err
	}
	last, err := record(seg.Last)
	if err != nil {
		return 0, 0, err
	}
	if last.SegOff < first.SegOff {
		return 0, 0, fmt.Errorf("log %v: record %d of label %d precedes record %d in its segment", seg.Log,
			seg.Last, seg.Label, seg.First)
	}
	end = last.SegOff + uint64(protocol.EncodedSize(len(last.Data)))
	return end - first.SegOff, end, nil
}

// Source reads the records of one segment in order, for archiving. It is not safe for concurrent
// use.
type Source struct {
	it    *lst.Iterator
	seg   protocol.Segment
	next  protocol.LSN
	run   [][]byte // stored values; those from taken on begin at next
	taken int
	rec   protocol.Record
	err   error
	ended bool
}

// NewSource returns a Source for the records [seg.First, seg.Last] with label seg.Label. The view v
// must have been taken on the shard's thread, together with the Flushable call that produced seg.
// This keeps the records, labels and watermark consistent (A3).
func NewSource(v lst.View, seg protocol.Segment) *Source {
	it := v.Range(streamID(seg.Log, seg.Label), uint64(seg.First), uint64(seg.Last)+1)
	it.Prefetch() // most of what lies between the records is for other nodes to upload
	return &Source{it: it, seg: seg, next: seg.First}
}

// ErrGone means that a record disappeared after its segment was scheduled for archiving. The record
// was voided, or was dropped after another node archived it. The caller should plan again.
var ErrGone = errors.New("record was dropped after archiving was planned")

// Next advances to the next record. It returns false at the end or after an error.
func (s *Source) Next() bool {
	if s.err != nil || s.ended {
		return false
	}
	if s.next > s.seg.Last {
		s.ended = true
		return false
	}
	if s.taken == len(s.run) && !s.readRun() {
		if err := s.it.Err(); err != nil {
			s.err = fmt.Errorf("log %v: record %d of label %d: %w", s.seg.Log, s.next, s.seg.Label, err)
		} else {
			s.err = fmt.Errorf("log %v: record %d of label %d: %w", s.seg.Log, s.next, s.seg.Label, ErrGone)
		}
		return false
	}
	st, err := protocol.DecodeStored(s.next, s.seg.Label, s.run[s.taken])
	if err != nil {
		s.err = fmt.Errorf("log %v: %w", s.seg.Log, err)
		return false
	}
	s.rec = st.Record
	s.next++
	s.taken++
	return true
}

// readRun reports whether the store has the next record, and keeps it with those that follow.
func (s *Source) readRun() bool {
	s.run, s.taken = s.it.NextRun(s.run[:0]), 0
	return beginsAt(s.it, s.run, s.next)
}

// Record returns the current record. Its Data is valid until the next call of Next.
func (s *Source) Record() protocol.Record { return s.rec }

// Err returns the error that stopped Next, if any.
func (s *Source) Err() error { return s.err }
