package postgres

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/objstore"
)

// A backup is in the object store at once, but it can be restored only with its own WAL, and that
// is on the nodes alone until they archive it. So is the catalog that describes the WAL. Retention
// must leave a backup and a catalog that survive the loss of all nodes.

// archivePatience covers the default flush age, and the nodes' turns at writing a pack.
const archivePatience = 8 * time.Minute

// archivedEnd returns the position up to which the snapshot's WAL is known to be archived.
func (s *Snapshot) archivedEnd(ctx context.Context) (btrlog.Position, error) {
	archived, err := s.reader.Archived(ctx)
	if err != nil {
		return 0, err
	}
	if archived >= s.tail {
		return s.end.endPosition(), nil
	}
	if archived < s.info.TrimBefore {
		return 0, nil
	}
	end, _, err := s.record(ctx, archived)
	if errors.Is(err, btrlog.ErrTrimmed) || errors.Is(err, btrlog.ErrDataLoss) {
		return 0, nil
	}
	return end, err
}

// endOf returns the position at which the log has all WAL of a backup. It returns false if the
// log lacks the backup's end.
func (s *Snapshot) endOf(b Backup) (btrlog.Position, bool) {
	// The end of an old timeline may have been received as part of a later one.
	for _, timeline := range []Timeline{s.end.last().Timeline, b.Timeline} {
		lineage, err := s.Lineage(timeline)
		if err != nil || !b.leadsTo(lineage) {
			continue
		}
		for _, e := range s.end.along(lineage) {
			if e.Start < b.End && b.End <= e.End {
				return e.position(b.End), true
			}
		}
	}
	return 0, false
}

// awaitArchived returns when the byte at a position is archived, or trimmed.
func (s *Snapshot) awaitArchived(ctx context.Context, position btrlog.Position) error {
	lsn, err := s.reader.Seek(ctx, position+1)
	if errors.Is(err, btrlog.ErrTrimmed) {
		return nil
	}
	if err != nil {
		return err
	}
	ctx, cancel := objstore.WithStallTimeout(ctx, archivePatience)
	defer cancel()
	return s.reader.AwaitArchived(ctx, lsn)
}

// AwaitArchived returns when a backup would survive the loss of all nodes, because its WAL is
// archived. Only then does [Prune] delete the last backup before it. In a quiet log, that takes the
// flush age. AwaitArchived gives up with [btrlog.ErrUnavailable] if the archive does not grow for
// eight minutes.
func AwaitArchived(ctx context.Context, client *btrlog.Client, log string, b Backup) error {
	s, err := OpenSnapshot(ctx, client, log)
	if err != nil {
		return err
	}
	end, found := s.endOf(b)
	if !found {
		return fmt.Errorf("%w: log %q lacks the end of backup %s", ErrGap, log, b.ID)
	}
	return s.awaitArchived(ctx, end-1)
}
