package postgres

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/own"
)

const (
	// catalogEveryBytes is the amount of WAL between catalogs. A trim must keep the latest catalog,
	// so an old catalog would prevent the WAL after it from being trimmed.
	catalogEveryBytes = 16 << 20
	// windowBytes limits the WAL in flight. It therefore also limits how long a commit waits behind
	// a bulk load.
	windowBytes = 16 << 20
	// recentBytes is the amount of WAL that is compared with the server's on each connection.
	recentBytes = 8 << 10
)

// appender writes WAL to a log that it owns. Its Snapshot includes uncommitted records, so call
// sync before reading. It is not safe for concurrent use.
type appender struct {
	Snapshot
	writer       *btrlog.Writer
	sinceCatalog int
	// recent is the latest WAL. Only zeros lie between it and the end of the log. It may be empty.
	recent chunk
	// waiting receives the reason each time a wait for the nodes times out. If it is nil, the
	// timeout is an error.
	waiting func(error)
}

// newAppender reads the end of a log that was just opened.
func newAppender(ctx context.Context, client *btrlog.Client, w *btrlog.Writer) (*appender, error) {
	a := &appender{Snapshot: Snapshot{client: client}, writer: w}
	return a, a.findEnd(ctx)
}

// findEnd fills the Snapshot, or leaves it without a reader. It must precede the first append.
func (a *appender) findEnd(ctx context.Context) (err error) {
	s := Snapshot{client: a.client, tail: a.writer.Committed()}
	if s.reader, err = s.client.OpenReader(ctx, a.writer.Info().Log); err != nil {
		return err
	}
	if s.info, err = logInfo(ctx, s.client, s.reader.Name()); err != nil {
		return err
	}
	if _, err := s.load(ctx); err != nil || s.end.cut != nil {
		return cmp.Or(err, s.end.cut)
	}
	a.Snapshot = s
	return nil
}

// quotaPause is the pause after a quota has refused an append. It is short, so that a raised quota
// takes effect soon.
const quotaPause = 250 * time.Millisecond

// keepWaiting reports whether an operation has merely timed out, or must wait for a quota.
func (a *appender) keepWaiting(ctx context.Context, err error) bool {
	overQuota := errors.Is(err, btrlog.ErrOverloaded)
	if err == nil || a.waiting == nil || ctx.Err() != nil || a.writer.Err() != nil || !own.IsOutage(err) {
		return false
	}
	a.waiting(err)
	return !overQuota || retry.Sleep(ctx, quotaPause) == nil
}

func (a *appender) append(ctx context.Context, position btrlog.Position, record []byte) error {
	for {
		lsn, err := a.writer.AppendAt(ctx, position, record)
		if err == nil {
			a.tail = lsn
		}
		if !a.keepWaiting(ctx, err) {
			return err
		}
	}
}

func (a *appender) sync(ctx context.Context) error {
	for a.writer.Committed() < a.tail {
		if err := a.writer.Sync(ctx, a.tail); !a.keepWaiting(ctx, err) {
			return err
		}
	}
	return nil
}

// appendCatalog makes c the current catalog.
func (a *appender) appendCatalog(ctx context.Context, c catalog) error {
	record, err := c.encode()
	if err != nil {
		return err
	}
	if err := a.append(ctx, c.endPosition(), record); err != nil {
		return err
	}
	a.end.catalog, a.end.catalogAt, a.sinceCatalog = c, a.tail, 0
	return nil
}

// commitCatalog also proves that this writer still owns the log.
func (a *appender) commitCatalog(ctx context.Context, c catalog) error {
	if err := a.appendCatalog(ctx, c); err != nil {
		return err
	}
	return a.sync(ctx)
}

// appendChunk extends the last extent. The record is WAL, preceded by space for the header.
func (a *appender) appendChunk(ctx context.Context, record []byte, sent int64) error {
	if a.sinceCatalog >= catalogEveryBytes {
		if err := a.appendCatalog(ctx, a.end.catalog); err != nil {
			return err
		}
	}
	last := a.end.last()
	c := chunk{last.Timeline, last.End, a.end.catalogAt, sent, record[chunkHeaderBytes:]}
	c.putHeader(record)
	if err := a.append(ctx, last.position(c.end()), record); err != nil {
		return err
	}
	a.end.extend(&c)
	a.sinceCatalog += len(c.wal)
	a.remember(&c)
	return nil
}

// remember keeps the latest WAL in memory, so that a reconnect does not need the object store. The
// last chunk is not enough: it may be a single record that is identical on two servers that have
// diverged.
func (a *appender) remember(c *chunk) {
	wal, recent := trimZeros(c.wal), &a.recent
	if len(wal) == 0 {
		return
	}
	zeros := c.start - recent.end()
	if len(recent.wal) == 0 || len(wal) >= recentBytes || zeros > recentBytes {
		recent.wal, zeros = recent.wal[:0], 0
	} else if len(recent.wal) > 2*recentBytes {
		recent.wal = slices.Delete(recent.wal, 0, len(recent.wal)-recentBytes)
	}
	recent.wal = append(recent.wal, make([]byte, zeros)...)
	recent.wal = append(recent.wal, wal[max(0, len(wal)-recentBytes):]...)
	recent.timeline, recent.start = c.timeline, c.start+LSN(len(wal))-LSN(len(recent.wal))
}

// trimZeros removes trailing zeros. They fill a segment after a switch, on every server alike.
func trimZeros(wal []byte) []byte {
	for len(wal) >= 64 && [64]byte(wal[len(wal)-64:]) == [64]byte{} {
		wal = wal[:len(wal)-64]
	}
	for i, b := range slices.Backward(wal) {
		if b != 0 {
			return wal[:i+1]
		}
	}
	return nil
}
