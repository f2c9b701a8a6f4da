package partition

import (
	"context"
	"crypto/sha256"
	"math"
	"slices"

	"github.com/btrlog/btrlog/integrations/kafka/internal/batch"
)

// maxKeys bounds the memory of one compaction. Further keys wait for the next.
const maxKeys = 2 << 20

// grave says that the tombstones below an offset have been in a snapshot since some time.
type grave struct {
	End   int64 `json:"end"`
	Since int64 `json:"since"`
}

// digest stands for a key. A collision would delete a record, so it must be hard to find.
type digest [20]byte

func digestOf(key []byte) digest {
	sum := sha256.Sum256(key)
	return digest(sum[:])
}

// compact writes the surviving records as a new snapshot, and then commits it.
func (p *Partition) compact(ctx context.Context, policy Policy, now int64) error {
	view := p.view()
	buried := int64(0) // the tombstones below this offset were kept for long enough
	graves := slices.Clone(view.Graves)
	for ; len(graves) > 0 && now-graves[0].Since >= policy.KeepTombstones; graves = graves[1:] {
		buried = graves[0].End
	}
	dirty := size(view.Spans)
	canWait := dirty == 0 ||
		float64(dirty) < policy.DirtyRatio*float64(size(view.all())) && now-view.Spans[0].Begun < policy.MaxLag
	if buried == 0 && canWait {
		return nil
	}

	// The first walk finds each key's latest offset among the batches that are new, up to end.
	latest := map[digest]int64{}
	end := view.inLog()
	tombstones := false
	err := p.walk(ctx, end, p.End(), math.MaxInt32, func(b batch.Batch) error {
		if len(latest) >= maxKeys || policy.MinLag > 0 && now-b.MaxTime() < policy.MinLag {
			return errEnough
		}
		end = b.End()
		return b.Each(func(r batch.Record) error {
			if r.Key != nil {
				latest[digestOf(r.Key)] = r.Offset
				tombstones = tombstones || r.Value == nil
			}
			return nil
		})
	})
	if err != nil || end == view.inLog() && buried == 0 {
		return err
	}
	if tombstones {
		graves = append(graves, grave{End: end, Since: now})
	}

	survives := func(r batch.Record) bool {
		switch {
		case r.Offset < view.Start:
			return false
		case r.Key == nil: // it is from before the topic was compacted, and nothing replaces it
			return true
		case r.Offset < latest[digestOf(r.Key)]:
			return false
		}
		return r.Value != nil || r.Offset >= buried
	}
	// The second walk copies what survives, from the old chunks too.
	p.unclean = true // a failure from here on leaves chunks behind
	out := p.newSnapshot(now)
	err = p.walk(ctx, view.Start, end, math.MaxInt32, func(b batch.Batch) error {
		b, err := b.Filter(survives)
		if err != nil || b.Empty() && b.End() < end { // the last batch stays, so that consumers reach the end
			return err
		}
		return out.add(ctx, b, b.End() == end)
	})
	if err != nil {
		return err
	}
	return p.change(ctx, func(s *state) {
		s.Chunks = out.chunks
		s.Graves = graves
	})
}
