package partition

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/btrlog/btrlog/integrations/kafka/internal/batch"
)

const (
	// A span takes further batches until it has spanBytes, or is spanMillis old.
	spanBytes    = 256 << 10
	spanMillis   = 60_000
	maxSpans     = 512
	maxProducers = 10_000
	producerLife = 24 * time.Hour
	// remembered is how many batches a producer may have in flight.
	remembered = 5
)

// state is all that a partition knows beside its batches.
type state struct {
	Start int64 `json:"start"` // the first offset that was not deleted
	End   int64 `json:"end"`
	// Chunks are the compacted offsets, in the object store. Spans are those behind them, in the
	// log.
	Chunks     []span              `json:"chunks,omitempty"`
	Spans      []span              `json:"spans,omitempty"`
	Tombstones []tombstoneRange    `json:"tombstones,omitempty"`
	Producers  map[int64]*producer `json:"producers,omitempty"`
	// Active is the segment that takes new batches; see segments.go.
	Active segment `json:"active,omitzero"`
	// Credit is how many bytes compaction may spend on work that no setting demands; see
	// compact.go.
	Credit       int64        `json:"credit,omitempty"`
	Transactions transactions `json:"transactions,omitzero"`
}

// load reports whether a stored state is usable.
func (s *state) load(stored []byte) bool {
	return json.Unmarshal(stored, s) == nil && !slices.Contains(slices.Collect(maps.Values(s.Producers)), nil)
}

// span sums up the batches since the span before it, for retention and for searches by time.
type span struct {
	End     int64  `json:"end"`
	Bytes   int64  `json:"bytes"`
	Batches int64  `json:"batches"`
	MaxTime int64  `json:"max_time"`
	Begun   int64  `json:"begun"` // on the gateway's clock
	Object  string `json:"object,omitempty"`
	Commit  int64  `json:"commit,omitempty"` // the highest so far, if the span has a marker
}

func (s *span) absorb(o span) {
	s.End = o.End
	s.Bytes += o.Bytes
	s.Batches += o.Batches
	s.MaxTime = max(s.MaxTime, o.MaxTime)
	s.Commit = max(s.Commit, o.Commit)
}

func spanOf(b batch.Batch, now int64) span {
	return span{End: b.End(), Bytes: int64(len(b)), Batches: 1, MaxTime: b.MaxTime(), Begun: now}
}

// after returns the spans that have an offset from the given one on.
func after(spans []span, offset int64) []span {
	i, _ := slices.BinarySearchFunc(spans, offset+1, func(s span, end int64) int { return cmp.Compare(s.End, end) })
	return spans[i:]
}

func size(spans []span) (bytes int64) {
	for _, s := range spans {
		bytes += s.Bytes
	}
	return bytes
}

// inLog returns the first offset that the log must have.
func (s *state) inLog() int64 {
	if len(s.Chunks) == 0 {
		return s.Start
	}
	return s.Chunks[len(s.Chunks)-1].End
}

// producer is what a partition remembers of an idempotent producer, to recognise a repeated batch.
type producer struct {
	Epoch   int16  `json:"epoch"`
	Seen    int64  `json:"seen"`
	Batches []sent `json:"batches"`
	Ended   int64  `json:"ended,omitempty"` // the serial of its last marker
	// OnlyMarked means that it is known from nothing but markers, so it may have any sequence.
	OnlyMarked bool `json:"only_marked,omitempty"`
}

// sent is one of a producer's last batches. A producer numbers its records; Sequence is the first.
type sent struct {
	Sequence int32 `json:"sequence"`
	Count    int32 `json:"count"`
	Base     int64 `json:"base"`
	Time     int64 `json:"time"`
}

// admit returns what is known of a batch that was appended before, or nil if the batch is next.
func (s *state) admit(b batch.Batch) (*sent, error) {
	id, epoch, sequence := b.Producer()
	want := int32(0)
	p := s.Producers[id]
	switch {
	case id < 0: // it is not idempotent
		return nil, nil
	case p == nil || p.OnlyMarked && epoch == p.Epoch:
		// It goes on from anywhere. Its earlier batches may be in a deleted topic of the same name,
		// or it was idle and has been dropped.
		return nil, nil
	case epoch > p.Epoch: // a new epoch begins with 0
	case epoch < p.Epoch:
		return nil, kerr.InvalidProducerEpoch
	default:
		for i, old := range p.Batches {
			if old.Sequence == sequence && int64(old.Count) == b.Offsets() {
				return &p.Batches[i], nil
			}
			want = (old.Sequence + old.Count) & math.MaxInt32 // sequences wrap around
		}
	}
	if sequence != want {
		return nil, fmt.Errorf("%w Expected %d, got %d", kerr.OutOfOrderSequenceNumber, want, sequence)
	}
	return nil, nil
}

// add takes note of the next batch.
func (s *state) add(b batch.Batch, limits Segments, now int64) {
	rolled := s.addToSegment(b, limits, now)
	s.End = b.End()
	s.addToSpans(b, rolled, now)
	s.addToProducer(b, now)
}

// addToSpans begins a span with each segment, so that the spans tell the size of the closed ones.
func (s *state) addToSpans(b batch.Batch, rolled bool, now int64) {
	n := len(s.Spans)
	if n > 0 && !rolled && s.Spans[n-1].Bytes < spanBytes && now-s.Spans[n-1].Begun < spanMillis {
		s.Spans[n-1].absorb(spanOf(b, now))
		return
	}
	s.Spans = append(s.Spans, spanOf(b, now))
	if n < maxSpans {
		return
	}
	// The state must stay small, so the two smallest neighbours among the old spans become one.
	least := 0
	for i := range n - 1 {
		if size(s.Spans[i:i+2]) < size(s.Spans[least:least+2]) {
			least = i
		}
	}
	s.Spans[least].absorb(s.Spans[least+1])
	s.Spans[least].Begun = s.Spans[least+1].Begun
	s.Spans = slices.Delete(s.Spans, least+1, least+2)
}

func (s *state) addToProducer(b batch.Batch, now int64) {
	id, epoch, sequence := b.Producer()
	if id < 0 {
		return
	}
	if s.Producers == nil {
		s.Producers = map[int64]*producer{}
	}
	p := s.Producers[id]
	if p == nil {
		p = &producer{Epoch: epoch, OnlyMarked: true}
		s.Producers[id] = p
	}
	if p.Epoch < epoch || p.Epoch > epoch && !b.IsMarker() {
		p.Epoch = epoch
		p.Batches = nil
	}
	p.Seen = now
	if b.IsMarker() {
		return
	}
	p.OnlyMarked = false
	p.Batches = slices.Delete(p.Batches, 0, max(0, len(p.Batches)+1-remembered))
	latest := sent{Sequence: sequence, Count: int32(b.Offsets()), Base: b.Base(), Time: b.MaxTime()}
	p.Batches = append(p.Batches, latest)
}

// forget drops the producers that were idle for a day, and the longest idle beyond the limit.
func (s *state) forget(now int64) {
	oldestFirst := func(a, b int64) int { return cmp.Compare(s.Producers[a].Seen, s.Producers[b].Seen) }
	for _, id := range slices.SortedFunc(maps.Keys(s.Producers), oldestFirst) {
		if len(s.Producers) <= maxProducers && now-s.Producers[id].Seen < producerLife.Milliseconds() {
			return
		}
		if s.Transactions.openOf(id) != nil {
			continue
		}
		delete(s.Producers, id)
	}
}
