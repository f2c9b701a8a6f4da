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
//   - Make readers accept both the old and the new format.
//   - Make writers check the cluster's level (meta.Catalog.Level) and use the old format while the
//     cluster is below the new level. The level never decreases, so a cached value is safe to use.
//
// Each format also has its own version number. That number protects data from an old program that
// was already running when the level was raised.
package release

import "fmt"

// Version is the release of this program. Between releases, it is the next version with the suffix
// "-dev". The file .ci/releases lists the commits of each release.
const Version = "0.7.0-dev"

// Level is a format level. Zero means that a program reported no level, as is the case for 0.1.0.
type Level int

// The format levels. Each comment says which release introduced the level, and which formats the
// level allows.
const (
	// Level1 (0.1.0) allows everything that 0.1.0 writes. That release predates levels, but it
	// still rejects the metadata record of any cluster above Level1.
	Level1 Level = 1
	// Level2 (0.2.0) allows encrypted logs and logs with positions, including their metadata and
	// archived objects. It also allows profiles, host ids, maintenance and forwarding.
	Level2 Level = 2
	// Level3 (0.3.0) allows holds. Release 0.2.0 does not see this level, so it goes on working and
	// refuses only the logs that have a hold.
	Level3 Level = 3
	// Level4 (0.4.0) allows marks, which name the kind of program that owns a log. Earlier releases
	// do not see this level either, and refuse only the logs that have a mark.
	Level4 Level = 4
	// Level5 (0.5.0) allows Kafka's transactions, ACLs and newer groups. Earlier releases do not
	// see this level, and their gateways refuse only a catalog in which one of those has been used.
	Level5 Level = 5

	// Oldest is the lowest level that this program supports. A cluster below this level must first
	// be finalized with an earlier release.
	Oldest = Level1
	// Newest is the highest level that this program supports.
	Newest = Level5 + rehearsal
)

// Check returns an error if this program does not support level l. The message explains what to do.
func Check(l Level) error {
	switch {
	case l > Newest:
		return fmt.Errorf("the cluster is at format level %d, btrlog %s knows up to %d: upgrade this program",
			l, Version, Newest)
	case l < Oldest:
		return fmt.Errorf("the cluster is at format level %d, btrlog %s needs %d or higher: go back to the release "+
			"before, and run 'btrlog cluster finalize' with it", l, Version, Oldest)
	}
	return nil
}
