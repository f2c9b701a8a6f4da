//go:build btrlog_rehearsal

package release

// rehearsal adds a level with no format changes. It lets test/upgrade simulate the next release
// and test finalization before a new format exists.
const rehearsal = 1
