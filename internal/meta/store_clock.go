package meta

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// The times in a mirror's report and in a copy's note are on the clock of the store that has them.
// Writers and readers convert them, so no decision compares the clocks of two hosts (MR22).

// clockSuffix follows a node's id in the key of the object with which it reads the store's clock.
const clockSuffix = "@now"

// StoreClock ties the clock of an object store to that of this process. The zero value takes them
// for the same.
type StoreClock struct {
	// When this process's clock showed At, the store's was between Earliest and Latest.
	At, Earliest, Latest time.Time
}

// Bounds returns what the store's clock shows at a time of this process, at least and at most. The
// zero time stays zero.
func (c StoreClock) Bounds(local time.Time) (earliest, latest time.Time) {
	if c.At.IsZero() || local.IsZero() {
		return local, local
	}
	return c.Earliest.Add(local.Sub(c.At)), c.Latest.Add(local.Sub(c.At))
}

// Local returns the earliest time of this process at which the store's clock may show a time. The
// zero time stays zero.
func (c StoreClock) Local(stored time.Time) time.Time {
	if c.At.IsZero() || stored.IsZero() {
		return stored
	}
	return c.At.Add(stored.Sub(c.Latest))
}

// early is for the times before which a copy lacks nothing, which must never move forward.
func (c StoreClock) early(local time.Time) time.Time {
	earliest, _ := c.Bounds(local)
	return earliest
}

// ReadStoreClock writes an object of the given node, and takes the time of that write. If the store
// has no clock, this process's stands in. Errors: ErrUnavailable.
func ReadStoreClock(ctx context.Context, store objstore.Store, root string, node protocol.NodeID) (StoreClock, error) {
	key := NewNotes(store, root, node).key + clockSuffix
	sent := time.Now()
	info, err := store.Put(ctx, key, []byte("{}"), nil, objstore.Always())
	done := time.Now()
	if err == nil && info.Modified.IsZero() { // not every store tells it in the reply
		info, err = store.Head(ctx, key)
	}
	if err != nil {
		return StoreClock{}, fmt.Errorf("reading the clock of %s: %w", store, errors.Join(ErrUnavailable, err))
	}
	if info.Modified.IsZero() {
		return StoreClock{At: done, Earliest: done, Latest: done}, nil
	}

	latest := info.Modified.Add(done.Sub(sent))
	if info.Modified.Nanosecond() == 0 { // S3 and Azure tell only whole seconds
		latest = latest.Add(time.Second)
	}
	return StoreClock{At: done, Earliest: info.Modified, Latest: latest}, nil
}

func convert(to func(time.Time) time.Time, times ...*time.Time) {
	for _, t := range times {
		*t = to(*t)
	}
}

func (r *MirrorReport) convert(to func(time.Time) time.Time) {
	convert(to, &r.Written, &r.Covered, &r.Others)
	for i := range r.Behind {
		convert(to, &r.Behind[i].Covered)
	}
}

// ToStore moves the report's times from this process's clock to the store's.
func (r *MirrorReport) ToStore(c StoreClock) { r.convert(c.early) }

// ToLocal moves the times of a stored report to this process's clock.
func (r *MirrorReport) ToLocal(c StoreClock) { r.convert(c.Local) }

// ToStore moves the note's times from this process's clock to the store's. Since takes the later
// bound, so that no report from before it seems to be newer.
func (n *CopyNote) ToStore(c StoreClock) {
	convert(c.early, &n.Written, &n.Covered)
	_, n.Since = c.Bounds(n.Since)
}

// ToLocal moves the times of a stored note to this process's clock.
func (n *CopyNote) ToLocal(c StoreClock) { convert(c.Local, &n.Written, &n.Since, &n.Covered) }
