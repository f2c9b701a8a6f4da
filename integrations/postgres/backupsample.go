package postgres

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
)

// A copy of a server has the same identity and timeline. Only its WAL is different. A backup of
// such a copy would restore to a wrong database, and displace the backups that do not.

// walSample is some WAL of the server that was backed up. It ends with the backup or later.
type walSample struct {
	Span
	wal []byte
}

// takeSample follows the copy at once, so that the backup survives if the server dies while the
// uploads finish.
func (j *backupJob) takeSample(ctx context.Context) (walSample, error) {
	r := resumption{conn: j.conn, server: j.server, lineage: Lineage{{j.Timeline, 0, endless}}}
	for end, began := j.End, time.Now(); ; {
		span := Span{j.Timeline, max(j.server.SegmentStart(end-1), end-recentBytes), end}
		wal, err := r.fetch(ctx, span.Start, span.End)
		if err == nil {
			return walSample{span, wal}, nil
		}
		if time.Since(began) > j.store.Patience || retry.Sleep(ctx, time.Second) != nil {
			return walSample{}, fmt.Errorf("cannot read the server's WAL, so it may be a copy of the one that "+
				"the log follows; try again when the server accepts a replication connection: %w", err)
		}
		if sqlState(err) == stateFileRemoved { // Later WAL is as good a proof.
			end = max(end, j.flushedByServer(ctx))
		}
	}
}

// flushedByServer returns zero if the server does not tell.
func (j *backupJob) flushedByServer(ctx context.Context) LSN {
	c, err := j.conn.host.connect(ctx, modePhysical, toolName)
	if err != nil {
		return 0
	}
	defer c.close()
	server, err := c.identify(ctx)
	if err != nil || server.timeline != j.Timeline {
		return 0
	}
	return server.flushed
}

// compareSample needs a snapshot that has reached the sample's end.
func (j *backupJob) compareSample(ctx context.Context, theirs walSample) error {
	var ours bytes.Buffer
	if err := j.log.ReadWAL(ctx, theirs.Span, &ours); err != nil || bytes.Equal(ours.Bytes(), theirs.wal) {
		return err
	}
	return fmt.Errorf("%w: it has different WAL from %v; back up the server that the receiver follows",
		ErrDiverged, theirs.Span)
}
