package meta

import (
	"context"
	"errors"
	"fmt"

	"github.com/btrlog/btrlog/objstore"
)

// A store may deny the read of single objects for good, as after the deletion of an old encryption
// key. Whoever needs that one record can only wait, as in an outage. But a scan must go on, or one
// tombstone would stop the status, the healer and the collector for all logs.

// ErrUnreadable means that the store denies the read of one record, and serves others. Nothing is
// known about that record, so it counts neither as absent nor as harmless. Only a Catalog from
// ForScans returns it.
var ErrUnreadable = errors.New("the object store denies the read of this record")

// Unusable reports whether err concerns one record, and lasts until an operator acts. A scan
// reports such a record, and continues.
func Unusable(err error) bool {
	return errors.Is(err, ErrCorrupt) || errors.Is(err, ErrNewer) || errors.Is(err, ErrUnreadable)
}

// ForScans returns a view of the Catalog whose reads fail with ErrUnreadable where that applies.
func (c *Catalog) ForScans() *Catalog {
	view := *c
	view.scans = true
	return &view
}

func isDenial(err error) bool {
	return errors.Is(err, objstore.ErrDenied) || errors.Is(err, objstore.ErrDeniedToNode)
}

// explainDenial reads the cluster's record too. If the store denies that as well, the cause is the
// credentials or the bucket, and no record is to blame.
func (c *Catalog) explainDenial(ctx context.Context, w operation, denial error) error {
	c.reads.Add(1)
	if _, _, err := objstore.ReadAll(ctx, c.store, c.cfg.Root+clusterName, maxSmallBytes); err != nil {
		return w.err(ErrUnavailable, denial)
	}
	return w.err(ErrUnreadable, fmt.Errorf("%w; check this object's permissions and encryption key", denial))
}
