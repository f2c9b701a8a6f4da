// Package stagetrace selects appends for tracing and keeps the latest traces. A writer and its
// nodes select the same LSNs without coordination, so their traces can be joined later. Every
// duration is measured on a single host, so clocks need not be synchronized.
package stagetrace

import (
	"math/bits"
	"sync"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Every is the default distance between the traced LSNs of a log.
const Every = 1024

// Interval rounds a configured sampling interval up to a power of two, as Pick requires. Zero
// selects Every, and a negative value disables tracing.
func Interval(n int) uint64 {
	switch {
	case n == 0:
		n = Every
	case n < 0:
		return 0
	}
	return 1 << bits.Len64(uint64(n)-1)
}

// Pick returns the lowest traced LSN in [first, last], or 0 if there is none. The interval must be
// a power of two, or 0 to disable tracing. The traced LSNs are shifted by a different offset in
// each log. Otherwise, logs that advance at the same pace would all be traced at once.
func Pick(log protocol.LogID, first, last protocol.LSN, every uint64) protocol.LSN {
	if every == 0 {
		return 0
	}
	mask := protocol.LSN(every - 1)
	rest := protocol.LSN(log) & mask
	x := (first-rest+mask)&^mask + rest // the lowest x >= first with x%every == rest
	if x > last {
		return 0
	}
	return x
}

// Node is a node's trace of the append that stored a record. A retransmission has no trace.
// Durations are in nanoseconds.
type Node struct {
	Log   string       `json:"log"` // id
	Epoch uint64       `json:"epoch"`
	LSN   protocol.LSN `json:"lsn"`
	// Appends is the number of append requests in the batch.
	Appends int `json:"appends"`
	// Apply starts when the shard begins to process the append, and ends when the batch is
	// complete. Write is the duration of the commit. Reply is the time to send or queue all
	// replies. A client may receive its reply before the Reply stage ends.
	Apply int64 `json:"apply_ns"`
	Write int64 `json:"write_ns"`
	Reply int64 `json:"reply_ns"`
}

// Ring keeps the latest values. All methods may be called concurrently.
type Ring[T any] struct {
	mu     sync.Mutex
	values []T
	next   int
}

// Size is how many values a Ring keeps.
const Size = 512

// Add stores v, replacing the oldest value if the ring is full.
func (r *Ring[T]) Add(v *T) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.values == nil {
		r.values = make([]T, 0, Size)
	}
	if len(r.values) < Size {
		r.values = append(r.values, *v)
		return
	}
	r.values[r.next] = *v
	r.next = (r.next + 1) % Size
}

// All returns a copy of the stored values, oldest first.
func (r *Ring[T]) All() []T {
	r.mu.Lock()
	defer r.mu.Unlock()
	return append(append([]T(nil), r.values[r.next:]...), r.values[:r.next]...)
}
