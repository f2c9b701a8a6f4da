package lst

// # Snapshots and recovery
//
// The batches in the segment files determine the whole state of a store, so the index could always
// be rebuilt by reading them all. But a restart would then take longer the more is stored, and no
// old file could be dropped, because it might hold the only trace of a key or an idle stream. A
// snapshot solves both problems. It is a copy of the index, written as frames between the batches.
// There is no manifest or separate index file that a crash could leave out of step with the data.
//
// A snapshot consists of three kinds of frame. A leaf locates a run of one stream's records, and is
// written when the stream has moved past it. A piece lists key-value pairs and streams, with
// references to their leaves. The root ([rootInfo]) lists the pieces, and names the position from
// which batches must be replayed and the floor, the oldest segment that is still needed. A base
// covers the whole index. A delta covers what changed since the previous root, and points to it.
//
// # Writing a snapshot
//
// [Store.snapDue] asks for a snapshot after a number of records, of bytes or of seconds.
// [Store.snapBegin] notes the applied position as the start of the replay, and chooses a base if
// the chain of deltas has grown long or large. Commits do not stop. Each of their writes encodes a
// few entries ([Store.snapStep]) and carries the pieces that are complete, until [Store.writeRoot]
// ends the snapshot. [Store.snapshotNow] drives one for a caller that cannot wait for commits.
//
// The entries thus come from different moments, and some already reflect commits after the start.
// That is harmless, because replaying those commits gives the same state: an append carries its
// sequence number, a trim point never falls, and the last put or deletion of a key wins. A snapshot
// of a single moment would have to stop the commits or copy the index.
//
// # A restart
//
// [Store.recover] first runs the steps that only read ([recovery.run]):
//
//  1. It finds the newest segment that begins with a link frame, and searches that backwards for a
//     root ([recovery.findLog]). The link itself names a durable root, in case there is no newer
//     one.
//  2. It scans forward from that root's replay position, or from its claim of what was durable if
//     that is lower, and collects the operations in [replayOps]. The store ends at the first
//     invalid frame. recover_tear.go explains how a torn end is told from damage.
//  3. It takes the newest root before that end. A device may write a root before its pieces, but
//     this snapshot is complete, because all that precedes it was either durable or just verified
//     (T4).
//
// It then syncs what it has scanned ([Store.syncRecovered]), which after a killed process may exist
// only in the page cache. Only after that does it remove the files below the floor, or a power
// failure could take both the old index and the new. [Store.resume] finally opens the segment for
// appends.
//
// Unless [Options.Inline] is set, [Open] returns without having read the pieces. A [coldState]
// keeps the root and the collected operations. The first use of a stream or key reads only the
// pieces that may contain it and applies its operations, while a background goroutine loads the
// rest, for which commits do not wait (LZ1). The time of a restart therefore depends on the commits
// since the last snapshot, and not on the number of records or streams (LS7). [Store.Close] writes
// a last snapshot, so that normally nothing is left to replay.
//
// # Invariants
//
//   - Leaves precede the pieces that refer to them, and the root comes last (T3). A crash in
//     between leaves frames that nothing refers to, and recovery uses the previous root.
//   - A segment is unlinked only after a snapshot whose floor lies above it is synced (T6). A base
//     contains every key-value pair and the state of every stream, so writing one is all the
//     copying that [Store.Reclaim] needs.
//   - No snapshot begins and no segment is dropped until the index is loaded (LZ3), because the
//     floor depends on a complete count of the live records.
//   - A damaged piece stops the store ([Store.coldFailed]), so that an unreadable stream is never
//     taken for an absent one. A salvage falls back to an older snapshot and a longer replay (SV1).
//
// The store deliberately never compacts records. It frees space only by dropping its oldest
// segments, so one record that is never trimmed keeps its segment and all later ones.
