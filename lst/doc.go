// Package lst is a storage engine for thousands of append-only streams and a small set of key-value
// pairs. The name stands for log-structured trie. A store is one directory of segment files, which
// contain both the data and the index. There is no write-ahead log, no manifest and no compaction,
// and data is never overwritten in place.
//
//	oldest segment                       active segment        spare segment
//	+-----------------------------+      +-----------------+   +--------------+
//	| batch batch snapshot batch  | ...  | batch batch ->  |   | preallocated |
//	+-----------------------------+      +-----------------+   +--------------+
//	dropped once it has no live record   commits append here
//
// To write, add operations to a [Batch] and call [Store.Commit]. Concurrent commits share one
// write. To read, use [Store.View]. An event loop that must not block can split a commit into three
// phases: [Store.Prepare] encodes the batch and reserves its position, the caller performs the I/O,
// and [Store.Complete] makes the batch visible.
//
// A snapshot is a checkpoint of the index, stored between batches in the segment files. A base
// snapshot contains the whole index, and a delta contains the changes since the previous snapshot.
//
// # Invariants
//
// Other files cite these invariants by their tags.
//   - A Batch is atomic (LS1). After a crash, either all of its operations are present or none is.
//   - Batches become visible and durable in file order, so a crash can only lose a suffix (LS2). A
//     Forced commit and all earlier commits survive any crash. An Acknowledged commit survives a
//     process crash.
//   - Every byte that is returned has been verified by a checksum. The checksum also covers the
//     data's file, offset, stream and sequence (LS3). Damage to durable data is reported as a
//     *Corruption with file and offset, never as "not found". A missing segment file also counts as
//     damage. With Options.Salvage, a damaged store opens and reports its losses.
//   - The first I/O error stops the store until it is reopened (LS4). A full disk does not stop the
//     store. The store detects a full disk when it preallocates a segment, and returns ErrNoSpace
//     until space is available again. Trim and Reclaim still work on a full disk, because the last
//     free space is reserved for trims that help to free a segment.
//   - Readers take no lock and never block the writer (LS5). A Reader in another process does not
//     modify the directory.
//   - The store frees space by unlinking the oldest segments once they have no live record (LS6).
//     Before it does so, it writes a new snapshot with any state that those segments still hold.
//     Space is freed automatically, except in Inline mode. Segments start small and grow with the
//     store. Overwritten key-value pairs take a bounded amount of space, and the bound depends on
//     the size of the live data.
//   - A restart reads only the commits since the last snapshot, regardless of the total number of
//     records, streams and keys (LS7). Streams and keys are loaded on first use or in the
//     background. After a Close, a restart replays nothing.
//   - A Reader shows exactly one point in time: either the state at its last Refresh, or a snapshot
//     on disk, opened with Reader.At (LS8). Frozen views and backups also show one point in
//     time. A frozen view retains the data it needs until it is closed.
//   - Retention (DropOldest, RetainAge, Trim) removes data from the start of streams and unlinks
//     files (LS9). If a file is still needed, the store keeps it, and Store.Retention reports why.
//   - The writer updates the parts of a stream's state in one order, and readers load them in the
//     opposite order (LS10). An append stores the record's bytes, then its leaf and slot, then the
//     stream's EOF. A trim moves the trim point, then removes the leaves, and finally removes the
//     files. A reader therefore loads EOF first, then leaves and slots, and finally rechecks the
//     trim point. If the reader loaded EOF last, concurrent appends would look like a hole, and a
//     reader that follows the stream would skip them. Without the recheck, a concurrent trim would
//     look like damage. In a read-only Reader, the trim point does not move, so a segment that the
//     writer dropped would look like a hole. Filling a hole does not move EOF, so the writer
//     signals it by incrementing the counter stream.inner before storing the record. A reader that
//     skipped a hole rechecks that counter to learn whether the hole was filled meanwhile.
//
// # Limitations
//
// A single record that is never trimmed pins its segment and all later ones. The key-value pairs
// and the state of every stream are kept in memory and in each base snapshot. A segment should be
// several times as large as all these pairs and states together.
//
// Linux supports both Buffered and Direct mode. On macOS and Windows, a Forced commit in Buffered
// mode returns after F_FULLFSYNC or FlushFileBuffers. On these systems, Direct mode falls back to a
// sync after every write. Space for a segment is also not reserved in advance there, so a full disk
// stops the store until the store is reopened. The tests run on Linux, and their Windows build runs
// under Wine. Their macOS build is compiled but not run.
//
// The file format is described in docs/format/LST.md.
package lst
