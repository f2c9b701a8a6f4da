package read

import (
	"cmp"
	"context"
	"errors"
	"sync"

	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A program that restarts takes its log over, opens a reader and scans to the end. The takeover has
// just written the metadata and decided that end, so the first record need not wait for either.

// afterOpening returns a reader with the metadata of this client's latest takeover, or nil.
func afterOpening(ctx context.Context, c *conn.Conn, name string) (*Reader, error) {
	moment := Before(c, name)
	o := c.TakeOpening(name)
	if o == nil || o.Metadata.Role.Kind != meta.Writable { // the end of a copy needs checkCopy
		return nil, nil
	}
	moment.at = o.At
	r, err := NewAt(ctx, c, &o.Metadata, moment)
	if err == nil {
		r.opening.Store(o)
	}
	return r, err
}

// replay begins a scan to the end of the log, if it is the first after a takeover. It returns where
// an ordinary scan must continue, unless it is complete.
func (r *Reader) replay(ctx context.Context, from protocol.LSN, out *sink) (next protocol.LSN, complete bool, _ error) {
	o := r.opening.Swap(nil)
	if o == nil || !r.client.IsCurrent(o) {
		return from, false, nil
	}

	// Only the metadata can show that no other writer has appended since. The scan's end waits for
	// that, but its records do not.
	var reloading sync.WaitGroup
	var unknown error
	step, done := r.client.CallContext(ctx)
	defer reloading.Wait()
	defer done()
	reloading.Go(func() { unknown = r.reload(step) })

	epoch := o.Metadata.History.Last()
	first := cmp.Or(from, max(r.View().TrimBefore, 1))
	next, err := r.produce(ctx, scanOp, first, epoch.Start-1, out)
	atEnd := next >= epoch.Start
	if next == first {
		next = from // zero may now mean a later record
	}
	if err != nil && (next != 0 || !errors.Is(err, failure.ErrTrimmed)) {
		return next, false, err
	}

	reloading.Wait()
	return next, atEnd && r.View().History.Last() == epoch, unknown
}
