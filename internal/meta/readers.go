package meta

import (
	"strings"

	"github.com/btrlog/btrlog/internal/base/release"
)

// Releases 0.2.0 and 0.3.0 do not see the levels above their own, so they still start after a
// finalize. Such a node answers and stores records, but cannot promise an epoch for a log whose
// record it cannot read. It must not count for that log, nor be chosen for it.

// Needs returns the level that a node must know to read the record. It is at least Level2, because
// a node that lacks that level does not start in a cluster that has it.
func (r *LogRecord) Needs() release.Level {
	switch version := r.version(); {
	case version >= markVersion:
		return release.Level4
	case version >= holdVersion:
		return release.Level3
	}
	return release.Level2
}

// Reads returns the highest result of LogRecord.Needs that the node meets, by the release that it
// ran last.
func (r *NodeRecord) Reads() release.Level {
	switch {
	case strings.HasSuffix(r.Start, knowsMarks):
		return release.Level4
	case strings.HasSuffix(r.Start, knowsHolds):
		return release.Level3
	}
	return release.Level2
}
