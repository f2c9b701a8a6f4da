package export

import (
	"context"
	"time"

	"github.com/btrlog/btrlog"
)

const (
	// turnBatches is how many batches a log may write before it gives way to one that waits.
	turnBatches = 8
	// idleAfter is how long an exporter without a budget keeps buffers that it does not use.
	idleAfter = 10 * time.Second
	// lastPatience is how long an export that was stopped waits for room to write what it has read.
	lastPatience = 5 * time.Second
)

// turns is what a batcher knows about its use of [Options.Budget].
type turns struct {
	claim   *claim // nil between turns, and without a budget
	parked  int64  // what the filling batch takes of the budget between turns
	batches int    // handed over in this turn
	largest int    // the size of the largest of those, for which the sink may still have a buffer
	// since is when this turn was asked for, until its first batch goes out. The wait for a turn
	// counts towards a record's age.
	since time.Time
	// stride, unless zero, limits the next scan to a little more than the last turn has used. A
	// scan that gives way would otherwise have read far ahead in vain.
	stride btrlog.LSN
	// unread stands for a batch that found no room to wait in. To write it early instead would
	// make a file of every few records, for as long as other logs have the room.
	unread unread
}

// unread is a batch whose records were dropped, and will be read again when it is full or due.
type unread struct {
	first btrlog.LSN // zero if there is no such batch; it ends before the batcher's next LSN
	size  int
}

// beginTurn waits until the budget has that many bytes. It does nothing during a turn.
func (b *batcher) beginTurn(ctx context.Context, bytes int64) error {
	if b.Budget == nil || b.claim != nil {
		return nil
	}
	b.since = time.Now()
	c := b.Budget.ask(bytes, toExport)
	renew := time.NewTicker(b.BatchAge)
	defer renew.Stop()
	for {
		select {
		case <-c.granted:
			b.claim = c
			b.unpark()
			return nil
		case <-renew.C:
			b.out <- Batch{} // or the hold could expire while other logs have their turns
		case <-ctx.Done():
			c.end()
			return context.Cause(ctx)
		}
	}
}

func (b *batcher) unpark() {
	if b.parked > 0 {
		b.Budget.unpark(b.parked)
		b.parked = 0
	}
}

// writingBytes is what the batcher and its sink need while no scan runs.
func (b *batcher) writingBytes() int64 {
	return b.filling.memory() + b.lent.memory() + sinkBytes(max(b.largest, b.filling.size()))
}

// mustGiveWay reports whether the turn is over, although the log has more.
func (b *batcher) mustGiveWay() bool {
	return b.claim != nil && b.batches >= turnBatches && b.Budget.Waiting() > 0
}

// rest gives up what the batcher must not have while it waits for records or for its next turn.
func (b *batcher) rest() {
	if b.Budget == nil && len(b.filling.records) == 0 && time.Since(b.lentAt) >= idleAfter {
		b.release()
	}
	if b.claim == nil {
		return
	}
	b.release()
	if f := &b.filling; len(f.records) > 0 {
		f.compact()
		if b.Budget.park(f.memory()) {
			b.parked = f.memory()
		} else {
			b.unread = unread{first: f.records[0].LSN, size: f.size()}
			b.filling = buffer{}
		}
	}
	b.claim.end()
	b.claim = nil
	b.batches = 0
	b.largest = 0
}

// release waits for the sink, and then frees all buffers but those of a batch that has begun.
func (b *batcher) release() {
	if !b.lentAt.IsZero() {
		b.out <- Batch{} // once the consumer has taken this, it has left the sink
		b.lentAt = time.Time{}
		release(b.sink)
	}
	b.lent = buffer{}
	if len(b.filling.records) == 0 {
		b.filling = buffer{}
	}
}

// staysUnread adds the records up to tail to the unread batch, and reports whether it can wait for
// more. If not, the batcher is back at that batch's first record.
func (b *batcher) staysUnread(ctx context.Context, tail btrlog.LSN) bool {
	waits := !b.isDue()
	if waits {
		for r, err := range b.scan(ctx, b.reader, tail) {
			// The second reading meets an error again, and deals with it behind the batch.
			waits = err == nil && b.unread.size+len(r.Data) <= b.BatchBytes
			if !waits {
				break
			}
			b.unread.size += len(r.Data) + recordBytes
			b.next = r.LSN + 1
		}
	}
	if !waits {
		b.next = b.unread.first
		b.since = b.due.Add(-b.BatchAge)
		b.unread = unread{}
	}
	return waits
}
