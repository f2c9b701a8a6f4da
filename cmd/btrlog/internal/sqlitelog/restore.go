package sqlitelog

import (
	"context"
	"io"

	"github.com/btrlog/btrlog"
)

// File is what a restore writes to.
type File interface {
	io.WriterAt
	Truncate(size int64) error
}

// Restore writes the state after a transaction to an empty file. It tells progress how many records
// and bytes it has read so far, out of the records from c.Base to c.Last.
func (l *Log) Restore(ctx context.Context, c Commit, file File, progress func(records, bytes int64)) error {
	var whole btrlog.LSN // the first LSN of the last transaction that was found whole
	var size, bytes int64
	for record, err := range l.records(ctx, c.Base, c.Last) {
		if err != nil {
			return err
		}
		bytes += int64(len(record.Data))
		progress(int64(record.LSN-c.Base+1), bytes)
		part, extents, err := parse(record.LSN, record.Data)
		if err != nil {
			return err
		}
		if record.LSN == part.First {
			isWhole, err := l.isWhole(ctx, part, c.Last)
			if err != nil {
				return err
			}
			if isWhole {
				whole = part.First
			}
		}
		if whole != part.First {
			continue
		}
		if size != part.Size {
			size = part.Size
			if err := file.Truncate(size); err != nil {
				return err
			}
		}
		if err := writeExtents(file, size, record.LSN, extents); err != nil {
			return err
		}
	}
	return nil
}

// isWhole reports whether all records of a transaction are there, up to an LSN. A writer that died
// in a transaction has left only its first records, and its last LSN then belongs to another one.
func (l *Log) isWhole(ctx context.Context, c Commit, end btrlog.LSN) (bool, error) {
	if c.Last == c.First {
		return true, nil
	}
	if c.Last > end {
		return false, nil
	}
	last, err := l.lastIn(ctx, c.Last, c.Last)
	return last.First == c.First, err
}
