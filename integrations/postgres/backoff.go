package postgres

import (
	"errors"
	"fmt"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
)

// backoffRange is the first and the longest of a series of backoffs.
type backoffRange struct{ first, longest time.Duration }

var (
	// afterReplacement is longer than the pauses of a receiver that keeps failing, so that the
	// successor gets several attempts.
	afterReplacement = backoffRange{5 * time.Second, 30 * time.Second}
	// afterFailedOpen is short, because there may be no other receiver.
	afterFailedOpen = backoffRange{time.Second, 8 * time.Second}

	errReplaced = errors.New("it was replaced while it could not commit; " +
		"check the nodes and the object store with 'btrlog cluster status'")
)

// forgetAfter is the time after a backoff from which the next one is short again.
const forgetAfter = time.Minute

// backoff keeps a receiver that has failed from fencing the log again at once. If the other
// receivers cannot commit either, the cause is probably in the nodes or the object store, and each
// takeover would only undo another receiver's work.
type backoff struct {
	pauses retry.Backoff
	until  time.Time
	reason error
	// confirmed is the most WAL that the slot is known to have had at the end of this receiver's
	// turn.
	confirmed LSN
}

// begin starts a backoff that is twice as long as a recent one.
func (b *backoff) begin(now time.Time, within backoffRange, failure error) {
	if now.Sub(b.until) > forgetAfter {
		b.pauses.Reset()
	}
	b.pauses.First = within.first
	b.pauses.Longest = within.longest
	b.until = now.Add(b.pauses.Next())
	b.reason = fmt.Errorf("the log's writer is silent, but this receiver backs off after a failure: %w", failure)
}

// holds reports whether a takeover must wait. A successor that has confirmed WAL and then left the
// slot is replaced at once, because the log worked for it.
func (b *backoff) holds(now time.Time, slot slotUse) bool {
	return now.Before(b.until) && (slot.pid != "" || slot.confirmed <= b.confirmed)
}
