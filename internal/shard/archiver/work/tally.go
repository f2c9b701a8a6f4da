package work

import (
	"slices"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Tally computes the checksums of a shard's segments while their records are written. A node can
// then check another node's object (LY11) without reading its own copy, which with many busy logs
// has long left the cache.
//
// It only saves work: a segment that it has not seen whole is read instead. Only the shard's
// thread may use it. The zero value is ready.
type Tally struct {
	logs map[protocol.LogID][]tallied // oldest first
	// early has the records that have overtaken others, on another of a client's paths.
	early earlyRecords
}

// tallied is the beginning of a segment, without a hole.
type tallied struct {
	label     protocol.Epoch
	first     protocol.LSN
	sums      archive.Checksums
	lastEarly protocol.LSN // the highest of its records that was early
}

func (s *tallied) next() protocol.LSN { return s.first + protocol.LSN(s.sums.Records()) }

const (
	// maxTallied bounds the segments of a log, which pile up while the object store is away.
	maxTallied = 64
	// maxLead is how far a large record may be ahead of a hole. It is a writer's default window,
	// behind which a hole rarely closes. With small records, a node that lags catches up from much
	// further behind.
	maxLead = 1024
)

// Wrote implements shard.Watcher.
func (t *Tally) Wrote(r protocol.Run) {
	s := t.find(r.Log, r.Label, r.SegStart)
	if s == nil {
		s = t.begin(r.Log, r.Label, r.SegStart)
	}

	switch next := s.next(); {
	case r.First == next:
		s.sums.AddBlock(r.Block)
		t.catchUp(r.Log, s)
	case r.First < next: // it replaces a record that was counted
		*s = tallied{label: s.label, first: s.first}
	case r.First-next <= maxLead || hasSmallRecords(r):
		t.early.keep(r)
		s.lastEarly = max(s.lastEarly, r.First+protocol.LSN(r.Count)-1)
	}
}

// catchUp adds the records that have waited for a hole to close.
func (t *Tally) catchUp(log protocol.LogID, s *tallied) {
	for s.next() <= s.lastEarly {
		if !t.early.addTo(&s.sums, recordID{log: log, label: s.label, lsn: s.next()}) {
			return
		}
	}
}

// Dropped implements shard.Watcher.
func (t *Tally) Dropped(log protocol.LogID, through protocol.LSN) {
	kept := slices.DeleteFunc(t.logs[log], func(s tallied) bool { return s.first <= through })
	if len(kept) == 0 {
		delete(t.logs, log)
		return
	}
	t.logs[log] = kept
}

// Of returns the checksums of a range's segment, from its start to its first hole.
func (t *Tally) Of(r protocol.Segment) archive.Checksums {
	if s := t.find(r.Log, r.Label, r.SegStart); s != nil {
		return s.sums
	}
	return archive.Checksums{}
}

func (t *Tally) find(log protocol.LogID, label protocol.Epoch, first protocol.LSN) *tallied {
	segments := t.logs[log]
	for i := len(segments) - 1; i >= 0; i-- {
		if s := &segments[i]; s.label == label && s.first == first {
			return s
		}
	}
	return nil
}

func (t *Tally) begin(log protocol.LogID, label protocol.Epoch, first protocol.LSN) *tallied {
	if t.logs == nil {
		t.logs = map[protocol.LogID][]tallied{}
	}
	segments := t.logs[log]
	if len(segments) == maxTallied {
		segments = slices.Delete(segments, 0, 1)
	}
	segments = append(segments, tallied{label: label, first: first})
	t.logs[log] = segments
	return &segments[len(segments)-1]
}
