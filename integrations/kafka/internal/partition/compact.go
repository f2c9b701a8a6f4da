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
	view, buried := p.view(), int64(0)
	graves := slices.Clone(view.Graves)
	for ; len(graves) > 0 && now-graves[0].Since >= policy.KeepTombstones; graves = graves[1:] {
		buried = graves[0].End
	}
	dirty := size(view.Spans)
	if buried == 0 && (dirty == 0 || float64(dirty) < policy.DirtyRatio*float64(size(view.all())) &&
		now-view.Spans[0].Begun < policy.MaxLag) {
		return nil
	}
	latest, end, tombstones := map[digest]int64{}, view.inLog(), false
	err := p.walk(ctx, end, p.End(), math.MaxInt32, func(b batch.Batch) error {
		if len(latest) >= maxKeys || policy.MinLag > 0 && now-b.MaxTime() < policy.MinLag {
			return errEnough
		}
		end = b.End()
		return b.Each(func(r batch.Record) error {
			if r.Key != nil {
				latest[digestOf(r.Key)], tombstones = r.Offset, tombstones || r.Value == nil
			}
			return nil
		})
	})
	if err != nil || end == view.inLog() && buried == 0 {
		return err
	}
	if tombstones {
		graves = append(graves, grave{end, now})
	}
	p.unclean = true
	out := p.newSnapshot(now)
	err = p.walk(ctx, view.Start, end, math.MaxInt32, func(b batch.Batch) error {
		// A record without a key is from before the topic was compacted. Nothing replaces it.
		b, err := b.Filter(func(r batch.Record) bool {
			return r.Offset >= view.Start &&
				(r.Key == nil || r.Offset >= latest[digestOf(r.Key)] && (r.Value != nil || r.Offset >= buried))
		})
		if err != nil || b.Empty() && b.End() < end { // the last batch stays, so that consumers reach the end
			return err
		}
		return out.add(ctx, b, b.End() == end)
	})
	if err != nil {
		return err
	}
	return p.change(ctx, func(s *state) { s.Chunks, s.Graves = out.chunks, graves })
}
