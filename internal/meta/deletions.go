package meta

import (
	"context"
	"errors"
	"strconv"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// A deletion has the term of its log's last epoch, and outranks every record of that log with a
// lower term in any cluster (MR21).

// lastEpochKey names the metadata in which the marker of a deleted log keeps the tombstone's epoch.
// It is no field of the marker, because all releases refuse unknown fields there.
const lastEpochKey = "epoch"

// markerMetadata returns nil for a log that never changed its home, whose deletion outranks
// nothing.
func markerMetadata(tombstone *LogRecord) map[string]string {
	if TermOf(tombstone.Epoch) == 0 {
		return nil
	}
	return map[string]string{lastEpochKey: strconv.FormatUint(uint64(tombstone.Epoch), 10)}
}

// Deletion is what a cluster has on record about the id of a log that it lacks.
type Deletion struct {
	Deleted bool
	// Epoch is the last epoch of the deleted log. Once a new log has taken the name, it may be
	// zero.
	Epoch protocol.Epoch
	// Tombstone is nil once a new log has taken the name.
	Tombstone *LogRecord
}

// Term returns the term in which the log was deleted, or zero if that is unknown.
func (d Deletion) Term() uint64 { return TermOf(d.Epoch) }

// Outranks reports whether the deletion is newer than a role of the same log in another cluster.
func (d Deletion) Outranks(role Role) bool { return d.Term() > role.Term }

// DeletionOf returns the zero value for a log that lives or is missing. A missing log proves
// nothing, because the bucket may be incomplete. Errors: ErrCorrupt, ErrNewer, ErrUnavailable.
func (c *Catalog) DeletionOf(ctx context.Context, id protocol.LogID) (Deletion, error) {
	log, err := c.LoadByID(ctx, id)
	switch {
	case errors.Is(err, ErrNotFound), errors.Is(err, objstore.ErrDenied): // a tenant's answer for an unknown id
		return Deletion{}, nil
	case !errors.Is(err, ErrDeleted):
		return Deletion{}, err
	case log.Record.ID == id:
		return Deletion{Deleted: true, Epoch: log.Record.Epoch, Tombstone: &log.Record}, nil
	}

	marker, err := c.store.Head(ctx, c.deletedKey(id))
	if err != nil {
		return Deletion{}, operation{op: "load", object: "log id " + id.String()}.err(ErrUnavailable, err)
	}
	epoch, _ := strconv.ParseUint(marker.Metadata[lastEpochKey], 10, 64) // the marker may have none
	return Deletion{Deleted: true, Epoch: protocol.Epoch(epoch)}, nil
}
