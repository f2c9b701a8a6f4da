package own

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/btrlog/btrlog"
)

// Transcript appends the records of one log to another, with the same LSNs, positions, batches and
// gaps. It opens the log when it gets a record, which fences that log's writer. After an error,
// close it and find out where the log ends. It is not safe for concurrent use.
type Transcript struct {
	Client *btrlog.Client
	Log    btrlog.LogInfo // the one that gets the records

	writer *btrlog.Writer // nil before the first record, and after a gap
	next   btrlog.LSN     // of the next record that Append gets
	// batch has the records of a batch whose last record has not come yet.
	batch    [][]byte
	position btrlog.Position
}

// Append takes the next record. It returns [btrlog.ErrFenced] and appends nothing if the record
// would get another LSN than its own.
func (t *Transcript) Append(ctx context.Context, r btrlog.Record) error {
	if _, err := t.Open(ctx); err != nil {
		return err
	}
	if r.LSN != t.next {
		return fmt.Errorf("%w: another program has appended to log %s", btrlog.ErrFenced, t.Log.Name)
	}

	t.next++
	t.position = r.Position
	if r.More {
		t.batch = append(t.batch, bytes.Clone(r.Data))
		return nil
	}
	t.batch = append(t.batch, r.Data)
	return t.flush(ctx)
}

// Open opens the log unless it is open, and reports whether it has. Append does that by itself.
func (t *Transcript) Open(ctx context.Context) (opened bool, _ error) {
	if t.writer != nil {
		return false, nil
	}
	w, err := t.Client.OpenWriter(ctx, t.Log.Name, btrlog.WriterOptions{Log: t.Log.ID})
	if errors.Is(err, btrlog.ErrReplaced) {
		return false, errReplaced(t.Log.Name)
	}
	if err != nil {
		return false, err
	}
	t.writer = w
	t.next = w.Info().Next
	return true, nil
}

func (t *Transcript) flush(ctx context.Context) error {
	batch := t.batch
	t.batch = t.batch[:0]
	defer clear(batch)
	err := t.send(ctx, batch)
	if !errors.Is(err, btrlog.ErrTooLarge) || len(batch) == 1 {
		return err
	}
	// Encryption has made the batch larger than a log takes at once.
	for i := range batch {
		if err := t.send(ctx, batch[i:i+1]); err != nil {
			return err
		}
	}
	return nil
}

func (t *Transcript) send(ctx context.Context, batch [][]byte) (err error) {
	switch {
	case len(batch) == 0:
	case t.Log.Options.Positions:
		_, _, err = t.writer.AppendBatchAt(ctx, t.position, batch)
	default:
		_, _, err = t.writer.AppendBatch(ctx, batch)
	}
	return err
}

// Sync waits until all records so far are committed. It ends an unfinished batch.
func (t *Transcript) Sync(ctx context.Context) error {
	if t.writer == nil {
		return nil
	}
	if err := t.flush(ctx); err != nil {
		return err
	}
	return t.writer.Sync(ctx, t.next-1)
}

// Skip records a range of LSNs as lost; see [btrlog.Client.Discard].
func (t *Transcript) Skip(ctx context.Context, lost btrlog.LostRange) error {
	// The discard ends the log's writer, and refuses a log that stops short of the gap. So the
	// records before it are committed first.
	if err := t.Sync(ctx); err != nil {
		return err
	}
	t.Close(ctx)
	return t.Client.DiscardLog(ctx, t.Log, lost, btrlog.Terms{})
}

// Close releases the log. Records since the last Sync may be lost. The next Append opens it again.
func (t *Transcript) Close(ctx context.Context) {
	if t.writer != nil {
		_ = t.writer.Close(ctx) // the records that count were synced
	}
	t.writer = nil
	t.batch = nil
}
