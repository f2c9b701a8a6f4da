package partition

import "github.com/btrlog/btrlog/integrations/kafka/internal/batch"

// Kafka divides a partition into files, called segments, and never compacts the last one. Clients
// depend on that: a consumer that keeps up sees every record, and the last offset always has one.
// A partition has no such files, but it notes where Kafka would have begun the last. That has
// nothing to do with the segments of BtrLog's archive.

// Segments says when the active segment ends.
type Segments struct {
	Bytes  int64
	Millis int64 // between the timestamps of its first batch and of a new one
}

// segment describes the active segment. It is zero in an empty partition, and in a state that an
// earlier release has written.
type segment struct {
	Base  int64 `json:"base"` // its first offset
	Bytes int64 `json:"bytes"`
	Time  int64 `json:"time"` // of its first batch
}

// addToSegment reports whether the batch begins a new segment. Call it before the spans have it.
func (s *state) addToSegment(b batch.Batch, limits Segments, now int64) (rolled bool) {
	timeOf := func(stamp, arrival int64) int64 {
		if stamp < 0 { // the records have no timestamps
			return arrival
		}
		return stamp
	}
	if s.Active.Bytes == 0 && len(s.Spans) > 0 {
		first := s.Spans[0]
		s.Active = segment{Base: s.inLog(), Bytes: size(s.Spans), Time: timeOf(first.MaxTime, first.Begun)}
	}
	at := timeOf(b.MaxTime(), now)
	bytes := int64(len(b))
	if s.Active.Bytes == 0 || s.Active.Bytes+bytes > limits.Bytes || at-s.Active.Time > limits.Millis {
		s.Active = segment{Base: b.Base(), Bytes: bytes, Time: at}
		return true
	}
	s.Active.Bytes += bytes
	return false
}
