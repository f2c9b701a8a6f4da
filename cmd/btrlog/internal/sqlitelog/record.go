// Package sqlitelog reads the log of a SQLite database, to list and restore its past states. The
// extension writes that log, and bindings/sqlite/database.h gives its format. Both must choose the
// same transactions behind a loss, which the tests of the bindings check. A restore thus needs
// neither SQLite nor a C library, and works from the bucket alone.
package sqlitelog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/btrlog/btrlog"
)

const (
	magic1, magic2 = "BtrSQL1\x00", "BtrSQL2\x00"
	header1Bytes   = 40
	header2Bytes   = 64
	extentHead     = 16
)

// ErrForeign means that a record is not from a known version of the extension.
var ErrForeign = errors.New("it is not a record of the SQLite extension, or is from a newer release")

// Commit describes one transaction. The zero Commit stands for none.
type Commit struct {
	// First and Last are the LSNs of its records. The state after it is named by Last.
	First, Last btrlog.LSN
	// Base is the first record that a restore of this state needs.
	Base btrlog.LSN
	// Size is that of the database after it, in bytes.
	Size int64
	// Time is when it was made, by its writer's clock. It is zero in version 1 of the format.
	Time time.Time
	// History is how long its writer has kept past states.
	History time.Duration
}

// parse returns the transaction of a record, and the record's extents.
func parse(lsn btrlog.LSN, record []byte) (c Commit, extents []byte, err error) {
	number := func(at int) uint64 { return binary.LittleEndian.Uint64(record[at:]) }
	switch {
	case len(record) >= header1Bytes && string(record[:8]) == magic1:
		extents = record[header1Bytes:]
	case len(record) >= header2Bytes && string(record[:8]) == magic2:
		extents = record[header2Bytes:]
		c.Time = time.Unix(0, int64(number(40))).UTC()
		c.History = time.Duration(number(48)) * time.Millisecond
	default:
		return Commit{}, nil, foreign(lsn)
	}
	c.First = btrlog.LSN(number(8))
	c.Last = btrlog.LSN(number(16))
	c.Base = btrlog.LSN(number(24))
	c.Size = int64(number(32))
	if c.Base == 0 || c.Base > c.First || c.First > lsn || lsn > c.Last || number(32) > math.MaxInt64 {
		return Commit{}, nil, foreign(lsn)
	}
	return c, extents, nil
}

func foreign(lsn btrlog.LSN) error { return fmt.Errorf("LSN %d: %w", lsn, ErrForeign) }

// writeExtents writes the bytes that one record has for a file of the given size.
func writeExtents(file io.WriterAt, size int64, lsn btrlog.LSN, extents []byte) error {
	for len(extents) > 0 {
		if len(extents) < extentHead {
			return foreign(lsn)
		}
		offset := binary.LittleEndian.Uint64(extents)
		length := binary.LittleEndian.Uint64(extents[8:])
		extents = extents[extentHead:]
		if length > uint64(len(extents)) || offset > uint64(size) || length > uint64(size)-offset {
			return foreign(lsn)
		}
		if _, err := file.WriteAt(extents[:length], int64(offset)); err != nil {
			return err
		}
		extents = extents[length:]
	}
	return nil
}
