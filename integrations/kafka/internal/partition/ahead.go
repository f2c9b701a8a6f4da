package partition

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/integrations/kafka/internal/batch"
)

// A consumer that lags reads from the object store, and would wait for the store in every fetch. So
// if a fetch continues where an earlier one has stopped, the partition reads the batches of many
// fetches at once, and keeps the rest for the next ones. Committed batches never change, so what is
// kept cannot become wrong.

const (
	aheadBytes = 16 << 20
	// aheadFrom is the size of the smallest fetch that reads ahead. A consumer that wants less
	// would hold the memory for a long time.
	aheadFrom = 256 << 10
	// aheadFor is how long batches wait for their consumer's next fetch.
	aheadFor = 30 * time.Second
	// mostAheads is how many consumers of a gateway can have batches waiting. More consumers than
	// that keep the store busy anyway.
	mostAheads = 8
)

// AheadMemory bounds what the partitions of one gateway read ahead. The zero value is ready.
type AheadMemory struct{ used atomic.Int32 }

func (m *AheadMemory) take() bool {
	if m.used.Add(1) > mostAheads {
		m.release()
		return false
	}
	return true
}

func (m *AheadMemory) release() { m.used.Add(-1) }

// ahead holds the batches for one consumer's next fetches. It has taken a place in AheadMemory.
type ahead struct {
	offset  int64 // of the next fetch
	batches []byte
	expiry  *time.Timer
}

// aheadAt returns batches for a fetch at an offset, or nil if the fetch must read by itself. The
// caller owns the result, and passes it to serveAhead.
func (p *Partition) aheadAt(ctx context.Context, offset, end, about int64) (*ahead, error) {
	// What has been compacted since may have aborted records, which the state no longer lists.
	isWanted := func(a *ahead) bool { return a.offset == offset && offset >= p.state.inLog() }
	if a := p.removeAhead(isWanted); a != nil {
		a.expiry.Stop()
		return a, nil
	}

	_, at, _ := p.locate(offset)
	continues := at.lsn != 0 && !at.isCached()
	if !continues || about < aheadFrom || about > aheadBytes/2 || !p.AheadMemory.take() {
		return nil, nil
	}

	a := &ahead{offset: offset}
	err := p.walkForConsumer(ctx, offset, end, aheadBytes, func(b batch.Batch) error {
		if len(a.batches) > 0 && len(a.batches)+len(b) > aheadBytes {
			return errEnough
		}
		if len(a.batches) >= aheadFrom {
			a.batches = slices.Grow(a.batches, aheadBytes-len(a.batches))
		}
		a.batches = append(a.batches, b...)
		return nil
	})

	if len(a.batches) == 0 {
		p.AheadMemory.release()
		return nil, err
	}
	return a, nil // a later fetch meets the error
}

// serveAhead returns as many batches as the fetch takes, and keeps the others.
func (p *Partition) serveAhead(a *ahead, end int64, take func(bytes int) bool) (out []byte) {
	taken := 0
	for b, rest := batch.Split(a.batches); b != nil && b.Base() < end && take(len(b)); b, rest = batch.Split(rest) {
		taken += len(b)
		a.offset = b.End()
	}
	out = slices.Clone(a.batches[:taken]) // a slow reply must not keep all the others in memory
	a.batches = a.batches[taken:]
	if len(a.batches) == 0 {
		p.AheadMemory.release()
		return out
	}

	// The entry and its timer appear under one lock, because whoever takes the entry stops the
	// timer.
	p.mu.Lock()
	defer p.mu.Unlock()
	p.aheads = append(p.aheads, a)
	a.expiry = time.AfterFunc(aheadFor, func() {
		if p.removeAhead(func(other *ahead) bool { return other == a }) != nil {
			p.AheadMemory.release()
		}
	})
	return out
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
