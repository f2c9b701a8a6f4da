package partition

import (
	"context"
	"crypto/sha256"
	"math"
	"slices"
	"time"

	"github.com/btrlog/btrlog/integrations/kafka/internal/batch"
)

// A compaction takes dirty batches, which are those of the closed segments that are still in the
// log, and moves what survives of them to new chunks. It also drops expired tombstones. Of the old
// chunks, it writes only those again that lose a record.

const (
	// maxKeys bounds the memory of one compaction. Further keys wait for the next.
	maxKeys = 2 << 20
	// Each dirty byte earns creditPerByte. Each byte that is written costs one, and so do
	// readsPerCredit bytes of chunks that are read.
	creditPerByte  = 3
	readsPerCredit = 16
)

// tombstoneRange says that the tombstones in a range of offsets have been in chunks since some
// time.
type tombstoneRange struct {
	From  int64 `json:"from,omitempty"`
	End   int64 `json:"end"`
	Since int64 `json:"since"`
}

// digest stands for a key. A collision would delete a record, so it must be hard to find.
type digest [20]byte

func digestOf(key []byte) digest {
	sum := sha256.Sum256(key)
	return digest(sum[:])
}

// compaction is one run. It works on a view of the state.
type compaction struct {
	*state
	expired []tombstoneRange // whose tombstones it drops
	ranges  []tombstoneRange // those that remain afterwards
	latest  map[digest]int64 // each key's last offset among the dirty batches that it takes
	aborts  abortIndex       // among those batches
	end     int64            // of those batches
	taken   int64            // their bytes
}

// expiredTombstones returns the ranges whose tombstones should be dropped now.
//
// A chunk may have the tombstones of many ranges. So the first ones wait for the others, for up to
// another period, and the chunk is not written again for each.
func (s *state) expiredTombstones(keep, now int64) []tombstoneRange {
	ranges := s.Tombstones
	// Consumers wait for a record with the last offset, so that one stays.
	for len(ranges) > 0 && ranges[len(ranges)-1].End == s.End {
		ranges = ranges[:len(ranges)-1]
	}
	n := 0
	for n < len(ranges) && now-ranges[n].Since >= keep {
		n++
	}
	if n < len(ranges) && (now-ranges[0].Since)/2 < keep {
		return nil
	}
	return ranges[:n]
}

// dirtyEnd returns the offset up to which dirty batches should be compacted now, or 0.
func (s *state) dirtyEnd(policy Policy, expiring bool, now int64) int64 {
	if len(s.Spans) > 0 && now-s.Spans[0].Begun >= policy.MaxLag {
		return s.End // this setting promises a deletion, so it does not wait for the segment to end
	}
	dirty := size(s.Spans) - size(after(s.Spans, s.Active.Base))
	all := size(s.Chunks) + dirty
	// While deletes trickle in, each expiry takes the new ones along, for as long as that is cheap.
	cheap := expiring && s.Credit >= all
	if dirty > 0 && (float64(dirty) >= policy.DirtyRatio*float64(all) || cheap) {
		return s.Active.Base
	}
	return 0
}

// compact writes the chunks that change, and then commits a state that names them.
func (p *Partition) compact(ctx context.Context, policy Policy, now int64) error {
	began := time.Now()
	stable := p.Stable() // first, so that the view has all aborts before it
	c := &compaction{state: p.view(), latest: map[digest]int64{}}
	c.expired = c.expiredTombstones(policy.KeepTombstones, now)
	c.ranges = slices.Clone(c.Tombstones[len(c.expired):])
	c.end = c.inLog()

	upTo := min(c.dirtyEnd(policy, len(c.expired) > 0, now), stable)
	aborts, err := p.abortsIn(ctx, &c.Transactions, c.end, upTo)
	if err != nil {
		return err
	}
	c.aborts = indexOf(aborts)
	if err := p.findLatest(ctx, c, upTo, policy.MinLag, now); err != nil {
		return err
	}
	if c.taken == 0 && len(c.expired) == 0 {
		return nil
	}

	p.unclean = true // a failure from here on leaves chunks behind
	out := p.newSnapshot(now)
	read, err := p.filterChunks(ctx, c, out)
	if err != nil {
		return err
	}

	err = p.walk(ctx, c.inLog(), c.end, math.MaxInt32, func(b batch.Batch) error {
		b, err := c.filter(b)
		if err != nil || !c.needs(b) {
			return err
		}
		return out.add(ctx, b)
	})
	if err != nil {
		return err
	}

	// The last chunk is stored before the state that names it, or a crash would leave a partition
	// that cannot be read.
	if err := out.flush(ctx); err != nil {
		return err
	}

	credit := c.Credit + creditPerByte*c.taken - out.written - read/readsPerCredit
	return p.change(ctx, func(s *state) {
		// This is checked in the turn, in which a survey sets the time too; see verdictPatience.
		if p.surveyed.Add(verdictPatience).After(began) {
			return
		}
		s.Chunks = out.chunks
		s.Tombstones = c.ranges
		s.Credit = min(max(credit, 0), creditPerByte*size(out.chunks))
	})
}

// findLatest takes dirty batches up to an offset, and notes their keys and tombstones.
func (p *Partition) findLatest(ctx context.Context, c *compaction, upTo, minLag, now int64) error {
	earlier := tombstoneRange{From: -1, Since: now} // all tombstones but a last one
	last := tombstoneRange{Since: now}              // one at the end of the partition, which expires later
	err := p.walk(ctx, c.end, upTo, math.MaxInt32, func(b batch.Batch) error {
		if len(c.latest) >= maxKeys || minLag > 0 && now-b.MaxTime() < minLag {
			return errEnough
		}
		c.end = b.End()
		c.taken += int64(len(b))
		if b.IsMarker() || c.aborts.has(b) {
			return nil
		}
		return b.Each(func(r batch.Record) error {
			if r.Key == nil {
				return nil
			}
			c.latest[digestOf(r.Key)] = r.Offset
			switch {
			case r.Value != nil:
			case r.Offset == c.End-1:
				last.From = r.Offset
				last.End = r.Offset + 1
			default:
				if earlier.From < 0 {
					earlier.From = r.Offset
				}
				earlier.End = r.Offset + 1
			}
			return nil
		})
	})
	for _, g := range []tombstoneRange{earlier, last} {
		if g.End > 0 {
			c.ranges = append(c.ranges, g)
		}
	}
	return err
}

// buried returns the offset below which tombstones are dropped.
func (c *compaction) buried() int64 {
	if len(c.expired) == 0 {
		return 0
	}
	return c.expired[len(c.expired)-1].End
}

// filter returns what survives of a batch.
func (c *compaction) filter(b batch.Batch) (batch.Batch, error) {
	switch {
	case b.IsMarker():
		return b, nil
	case c.aborts.has(b):
		return b.Filter(func(batch.Record) bool { return false })
	}
	return b.Filter(c.survives)
}

func (c *compaction) survives(r batch.Record) bool {
	switch {
	case r.Offset < c.Start:
		return false
	case r.Key == nil: // it is from before the topic was compacted, and nothing replaces it
		return true
	case r.Offset < c.latest[digestOf(r.Key)]:
		return false
	}
	return r.Value != nil || r.Offset >= c.buried()
}

// needs reports whether a filtered batch is stored. The last one is, even without a record, because
// the chunks must reach up to where the log begins. Markers are needless among committed records.
func (c *compaction) needs(b batch.Batch) bool {
	return !b.Empty() && !b.IsMarker() || b.End() == c.end
}

// mayChange reports whether the compaction can remove a record from the chunk with these offsets.
func (c *compaction) mayChange(from, end int64) bool {
	overlaps := func(g tombstoneRange) bool { return g.From < end && g.End > from }
	return len(c.latest) > 0 || slices.ContainsFunc(c.expired, overlaps)
}

// filterChunks passes the old chunks to a snapshot, and returns how many bytes it has read.
func (p *Partition) filterChunks(ctx context.Context, c *compaction, out *snapshot) (read int64, err error) {
	merged := dueForMerging(c.Chunks)
	from := int64(0)
	for i, chunk := range c.Chunks {
		var kept []batch.Batch
		changed := merged[i]
		if changed || c.mayChange(from, chunk.End) {
			read += chunk.Bytes
			err = walkChunk(ctx, p.chunks, chunk.Object, func(old batch.Batch) error {
				b, err := c.filter(old)
				if err == nil && c.needs(b) {
					kept = append(kept, b)
				}
				changed = changed || b.Records() != old.Records()
				return err
			})
			changed = changed || len(kept) == 0
		}
		if err == nil && !changed {
			err = out.keep(ctx, chunk)
		}
		for j := 0; err == nil && changed && j < len(kept); j++ {
			err = out.add(ctx, kept[j])
		}
		if err != nil {
			return read, err
		}
		from = chunk.End
	}
	// New batches get a chunk of their own. Their tombstones can then expire without the old values
	// being written again.
	return read, out.flush(ctx)
}
