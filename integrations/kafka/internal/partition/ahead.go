package partition

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog/integrations/kafka/internal/batch"
)

// A consumer that lags reads from the nodes or the object store, and would wait for them in every
// fetch. So the partition reads the batches of its next fetches in the background. Committed
// batches never change, so what is kept cannot become wrong.

const (
	// aheadFrom is the size of the smallest fetch that reads ahead. A consumer that wants less
	// would hold the memory for a long time.
	aheadFrom = 256 << 10
	// aheadFor is how long batches wait for their consumer's next fetch.
	aheadFor = 30 * time.Second
	// firstPieces limits the load for a consumer's first fetch, which may be its only one.
	firstPieces = 4
)

// ahead holds the batches for one consumer's next fetches. A fetch owns it while it is not in the
// partition's list.
type ahead struct {
	partition *Partition
	offset    int64 // of the next fetch
	isFirst   bool  // that fetch continues no earlier one
	expiry    *time.Timer
	ctx       context.Context // of the loads
	cancel    context.CancelFunc
	news      chan struct{} // a piece has come, or a load has ended

	mu      sync.Mutex
	pieces  []piece
	charged int64 // to AheadMemory, for the pieces
	loaded  int64 // the offset behind the last piece
	loading bool
}

// piece has the batches of about one fetch, so that a reply can take it without a copy.
type piece struct {
	batches []byte
	charged int64
}

// aheadAt returns what was read ahead for a fetch at an offset, or nil if the fetch must read by
// itself. The caller must call serve.
func (p *Partition) aheadAt(offset, about int64) *ahead {
	// What has been compacted since may have aborted records, which the state no longer lists.
	isWanted := func(a *ahead) bool { return a.offset == offset && offset >= p.state.inLog() }
	if a := p.removeAhead(isWanted); a != nil {
		a.expiry.Stop()
		return a
	}

	object, at, _ := p.locate(offset)
	if object != "" || at.isCached() || about < aheadFrom || about > mostPieceBytes {
		return nil
	}
	isFirst := at.lsn == 0
	if isFirst && (p.isSuspect() || p.bytesFrom(offset) < aheadFrom) {
		return nil
	}
	a := &ahead{partition: p, offset: offset, loaded: offset, isFirst: isFirst, news: make(chan struct{}, 1)}
	a.ctx, a.cancel = context.WithCancel(context.Background())
	p.AheadMemory.join()
	return a
}

// bytesFrom returns about how much the log has from an offset on.
func (p *Partition) bytesFrom(offset int64) int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return size(after(p.state.Spans, offset))
}

// Expect begins to load what a fetch is about to read, so that its partitions do not wait for the
// object store one after the other.
func (p *Partition) Expect(offset, end, about int64) {
	if offset < p.Start() || offset >= end {
		return
	}
	if a := p.aheadAt(offset, about); a != nil {
		a.load(end, about)
		a.keepOrDrop()
	}
}

// serve returns as many batches as the fetch takes, and keeps the others. It returns false if it
// has none, so that the fetch must read by itself, and thus meets any error.
func (a *ahead) serve(ctx context.Context, end, about int64, take func(bytes int) bool) (out []byte, ok bool) {
	a.load(end, about)
	for {
		batches, loading := a.first()
		if batches == nil && out == nil && loading {
			select {
			case <-a.news:
				continue
			case <-ctx.Done():
			}
		}
		if batches == nil {
			break
		}

		ok = true
		taken := 0
		for b, rest := batch.Split(batches); b != nil && b.Base() < end && take(len(b)); b, rest = batch.Split(rest) {
			taken += len(b)
			a.offset = b.End()
		}
		if out == nil && taken > 0 {
			out = batches[:taken:taken]
		} else {
			out = append(out, batches[:taken]...)
		}
		a.consume(taken)
		if taken < len(batches) {
			break
		}
	}

	if !ok {
		a.drop()
		return nil, false
	}
	if !a.isFirst {
		a.load(end, about)
	}
	a.isFirst = a.isFirst && out == nil
	a.keepOrDrop()
	return out, true
}

func (a *ahead) keepOrDrop() {
	if batches, loading := a.first(); batches != nil || loading {
		a.partition.keepAhead(a)
	} else {
		a.drop()
	}
}

func (a *ahead) first() (batches []byte, loading bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.pieces) > 0 {
		batches = a.pieces[0].batches
	}
	return batches, a.loading
}

// consume removes bytes from the front of the first piece.
func (a *ahead) consume(bytes int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	first := &a.pieces[0]
	first.batches = first.batches[bytes:]
	if len(first.batches) == 0 {
		a.charged -= first.charged
		a.partition.AheadMemory.add(-first.charged)
		a.pieces = slices.Delete(a.pieces, 0, 1)
	}
}

func (a *ahead) drop() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.cancel()
	a.partition.AheadMemory.add(-a.charged)
	a.partition.AheadMemory.leave()
	a.pieces, a.charged = nil, 0
}

// load starts to read more, unless the consumer has enough waiting or the memory is used up.
func (a *ahead) load(end, about int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.loading || a.loaded >= end || a.isFirst && len(a.pieces) > 0 {
		return
	}
	pieceBytes := min(max(about, aheadFrom), mostPieceBytes) // a full reply leaves its last partitions less
	most := int64(mostLoadBytes)
	if a.isFirst {
		most = min(most, firstPieces*pieceBytes)
	}
	room := a.partition.AheadMemory.reserve(a.charged, pieceBytes, most)
	if room == 0 {
		return
	}
	a.loading = true
	go a.runLoad(a.loaded, end, room, pieceBytes)
}

func (a *ahead) runLoad(from, end, room, pieceBytes int64) {
	var batches []byte
	// An error ends the load early. The fetch that finds nothing here then reports it.
	_ = a.partition.walkForConsumer(a.ctx, from, end, room, func(b batch.Batch) error {
		if len(batches)+len(b) > cap(batches) {
			room -= a.add(batches, from)
			size := max(pieceBytes, int64(len(b)))
			if batches != nil && size > room {
				batches = nil
				return errEnough
			}
			batches = make([]byte, 0, size)
		}
		batches = append(batches, b...)
		from = b.End()
		return nil
	})
	room -= a.add(batches, from)

	a.mu.Lock()
	defer a.mu.Unlock()
	a.partition.AheadMemory.add(-room)
	a.loading = false
	a.announce()
}

// add queues the batches before an offset, and returns how much of the load's room they keep.
func (a *ahead) add(batches []byte, before int64) int64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(batches) == 0 || a.ctx.Err() != nil {
		return 0
	}
	charged := int64(cap(batches))
	a.pieces = append(a.pieces, piece{batches: batches, charged: charged})
	a.charged += charged
	a.loaded = before
	a.announce()
	return charged
}

func (a *ahead) announce() {
	select {
	case a.news <- struct{}{}:
	default:
	}
}

func (p *Partition) keepAhead(a *ahead) {
	// The entry and its timer appear under one lock, because whoever takes the entry stops the
	// timer.
	p.mu.Lock()
	defer p.mu.Unlock()
	p.aheads = append(p.aheads, a)
	a.expiry = time.AfterFunc(aheadFor, func() {
		if p.removeAhead(func(other *ahead) bool { return other == a }) != nil {
			a.drop()
		}
	})
}

func (p *Partition) removeAhead(wanted func(*ahead) bool) *ahead {
	p.mu.Lock()
	defer p.mu.Unlock()
	i := slices.IndexFunc(p.aheads, wanted)
	if i < 0 {
		return nil
	}
	a := p.aheads[i]
	p.aheads = slices.Delete(p.aheads, i, i+1)
	return a
}
