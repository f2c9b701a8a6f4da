// Package release defines this program's version and the format levels that it supports.
//
// A cluster has one format level, stored in its metadata. No program may write a format newer than
// that level. An upgrade therefore has two steps:
//
//  1. Replace nodes and clients one by one. The level is unchanged, so old programs can read
//     everything that new programs write. A rollback is still possible.
//  2. Once all nodes support the new level, run 'btrlog cluster finalize' to raise the cluster's
//     level. From then on, programs that do not support the level refuse to start.
//
// To change a format:
//
//   - Add a level to the list below.
//   - Make readers accept both the old and the new format. They must do so for ever.
//   - Make writers check the cluster's level (meta.Catalog.Level) and use the old format while the
//     cluster is below the new level. The level never decreases, so a cached value is safe to use.
//
// No writer checks for a level up to Oldest, because a starting node raises its cluster that far.
//
// Each format also has its own version number. That number protects data from an old program that
// was already running when the level was raised.
package release

import (
	"cmp"
	"fmt"
	"slices"
)

// Version is the release of this program. Between releases, it is the next version with the suffix
// "-dev". The file .ci/releases lists the commits of each release. Scripts read the line below.
const Version = "0.8.0-dev"

// Previous is the oldest release whose programs may run beside this one.
const Previous = "0.7.0"

// Name returns the release of a node that reports the given version. Only 0.1.0 reports none.
func Name(version string) string { return cmp.Or(version, "0.1.0") }

// IsTooOld reports whether a node's version precedes Previous. A suffix such as "-dev" is ignored.
func IsTooOld(version string) bool { return slices.Compare(numbers(version), numbers(Previous)) < 0 }

func numbers(version string) []int {
	var major, minor int
	_, _ = fmt.Sscanf(version, "%d.%d", &major, &minor) // what is missing stays zero
	return []int{major, minor}
}

// Level is a format level. docs/format/README.md says what each one has added.
type Level int

// The format levels.
const (
	// Level1 is that of a cluster whose record names no level.
	Level1 Level = 1
	// Level6 (0.7.0) allows a log's record to store the generation of its owner.
	Level6 Level = 6
	// Level7 (0.8.0) makes the nodes reserve the logs of Kafka's gateways, and the receipts and
	// reports of mirrors, for credentials with the right "mirror". It also allows a log's record
	// to declare what belongs to the log.
	Level7 Level = 7

	// Oldest is the lowest level at which this program's nodes serve. No program older than
	// Previous starts at it.
	Oldest = Level6
	// Newest is the highest level that this program supports.
	Newest = Level7 + rehearsal
)

// Check returns an error if level l is too high for this program. No level is too low, so that a
// client can read an old bucket without any node.
func Check(l Level) error {
	if l > Newest {
		return fmt.Errorf("the cluster is at format level %d, btrlog %s knows up to %d: upgrade this program",
			l, Version, Newest)
	}
	return nil
}
