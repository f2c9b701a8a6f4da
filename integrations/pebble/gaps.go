package pebblewal

import (
	"encoding/binary"
	"errors"

	"github.com/btrlog/btrlog"
)

// An operator may give up records of the log. The WAL then ends where the gap begins, because all
// later batches may build on lost ones. The next Open appends a bridge: an empty file whose number
// is far above any that the lost records can have had. The WAL goes on behind it.
//
// Pebble replays all files from the first one that it has not flushed. A directory that comes to
// the bridge without the file before it has therefore flushed writes that the log has lost.

// ErrAhead means that the directory has writes which the log has lost. pebble.Open returns it.
// Restore a checkpoint from before the loss, or set Options.KeepAhead.
var ErrAhead = errors.New("the directory has writes that the log has lost")

// bridgeSpan is the least distance between the numbers of a bridge and of the file before it.
const bridgeSpan = 1 << 32

// openGap is a gap that has no bridge yet.
type openGap struct {
	end     btrlog.LSN // of the last lost range
	highest uint64     // of the numbers of the files that are left out behind it
}

func isBridge(number, previous uint64) bool { return previous != 0 && number >= previous+bridgeSpan }

// noteGap is called by the scan of the index.
func (fs *FS) noteGap(lost btrlog.LostRange) error {
	if fs.unbridged == nil {
		fs.unbridged = new(openGap)
	}
	fs.unbridged.end = lost.To
	return nil
}

// leavesOut reports whether the index must skip a record, because it lies behind an open gap.
func (fs *FS) leavesOut(record []byte, current *walFile) bool {
	if fs.unbridged == nil {
		return false
	}
	if len(record) != createBytes || record[0] != kindCreate {
		return true
	}
	number := binary.LittleEndian.Uint64(record[1:])
	previous := binary.LittleEndian.Uint64(record[headerBytes:])
	switch {
	case current == nil && previous == 0: // the first file, which a bridge needs before it
		return false
	case isBridge(number, previous) && (current == nil || previous == current.number):
		fs.unbridged = nil
		return false
	}
	fs.unbridged.highest = max(fs.unbridged.highest, number)
	return true
}

// bridge closes an open gap, if there is one.
func (fs *FS) bridge() error {
	gap := fs.unbridged
	if gap == nil {
		return nil
	}
	fs.unbridged = nil
	if len(fs.files) == 0 { // Only an empty directory has not flushed this file.
		fs.origin = firstFileNumber
		if err := fs.appendEmpty(firstFileNumber, 0); err != nil {
			return err
		}
	}
	previous := fs.files[len(fs.files)-1].number
	// The LSN keeps this bridge above an earlier one that is lost too.
	return fs.appendEmpty(max(previous, gap.highest)+bridgeSpan+uint64(gap.end), previous)
}

func (fs *FS) appendEmpty(number, previous uint64) error {
	record := binary.LittleEndian.AppendUint64([]byte{kindCreate}, number)
	lsn, err := fs.append(binary.LittleEndian.AppendUint64(record, previous))
	if err != nil {
		return err
	}
	fs.files = append(fs.files, &walFile{number: number, first: lsn, last: lsn, bridge: isBridge(number, previous)})
	return fs.sync(lsn)
}

// admitReplay is called when Pebble opens a file of the log.
func (fs *FS) admitReplay(w *walFile) error {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	first := !fs.replaying
	fs.replaying = true
	switch {
	case !first || !w.bridge:
		return nil
	case fs.keepAhead && w == fs.files[len(fs.files)-1]:
		fs.resumes = true // The next file is a new origin, so older checkpoints are refused.
		return nil
	case w == fs.files[len(fs.files)-1]:
		fs.replaying = false
		return fs.errorf("%w; restore a checkpoint from before the loss, or keep this directory with "+
			"Options.KeepAhead and take a new checkpoint at once", ErrAhead)
	}
	fs.replaying = false
	return fs.errorf("%w, and the database has gone on without them; restore a checkpoint", ErrAhead)
}

// precedesBridge reports whether a file's number lies in the span that a bridge has passed.
func (fs *FS) precedesBridge(number uint64) bool {
	for _, w := range fs.files {
		if w.number > number {
			return w.bridge
		}
	}
	return false
}
