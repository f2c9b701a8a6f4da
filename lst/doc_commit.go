package lst

// # The commit
//
// A commit must make a batch atomic, durable if the caller asks for that, and visible to readers
// that take no lock. It should cost one write. The segment files are the only copy of the data, so
// there is no log to write first and no table to write later: a batch is one frame at the end of
// the active segment, and the index in memory points into that frame. A frame's checksum covers all
// of it, which makes the batch atomic (LS1).
//
// A [Batch] encodes its operations as they are added, and their checksums are computed before the
// store's lock is taken. A [pending] is one write to the file: one or more batches, any index
// frames that ride along, and padding. Three positions describe the store's progress:
//
//	durable <= applied <= nextOffset
//	durable      everything before it survives a power failure
//	applied      everything before it is written, and visible in the index
//	nextOffset   the next write begins here, in the active segment
//
// # The path of a batch
//
//  1. Under the lock, [Store.check] validates the batch against the index, and [Store.makeRoom]
//     finds space, if necessary by rolling to the spare segment. [Store.encode] then assigns the
//     offset, binds the checksums to it, and stamps the frame with the durable position as its
//     claim. Up to here, a refusal leaves no part of the batch in the store.
//  2. Without the lock, the caller's goroutine writes the buffer. In [Direct] mode, a [Forced]
//     commit is one aligned, synchronous write into a file that was filled with zeros beforehand,
//     so the file system need not record a new length or allocate blocks.
//  3. Under the lock again, [Store.finish] marks the write as done. [Store.applyWrite] enters it in
//     the cache and the index, as soon as all earlier writes are done too.
//  4. If the commit is forced and durable has not reached its end, [Store.Sync] follows. That is
//     the normal case in [Buffered] mode, and in Direct mode after an unforced commit.
//
// # Three ways in
//
// [Store.Commit] is for any number of goroutines. The first to arrive becomes the leader, and later
// ones queue. A leader that is done passes the lead to the first in the queue, which takes all
// queued batches and combines them into as few writes as it can ([Store.commitSome]). So groups
// grow with the load, no timer delays a lone commit, and no caller serves more than one group. An
// invalid batch fails alone. A batch whose appends can only be checked after an earlier one of its
// group waits for the next write ([conflicts]). In Buffered mode, [Store.commitAlone] is a shortcut
// that writes a lone batch from its own memory.
//
// [Store.Prepare] and [Store.Complete] are steps 1 and 3 for a caller that does its own I/O.
//
// A [Pipeline] lets one goroutine keep several forced writes in flight. It accepts only appends and
// puts, because those can be checked before the earlier batches are in the index. It declines
// whatever would make it wait, and the caller then drains it and calls Commit.
//
// # Invariants
//
//   - A record enters the index only after its write has returned. Otherwise a reader could see
//     bytes whose write then fails. Readers in the same process may see a commit before it is
//     synced.
//   - Writes are applied in file order, and durable never passes a write that is unsynced (LS2,
//     OV2). Recovery stops at the first gap, so a write behind one is lost even if the device
//     confirmed it.
//   - A frame claims only what was durable when it was encoded (OV1). A higher claim would make the
//     next crash look like damage; see recover_tear.go.
//   - The first failed write or sync stops the store ([Store.latch], LS4). The kernel may have
//     dropped the unwritten pages, so a later sync that succeeds would prove nothing (LC12). Lack
//     of space is no such failure where segments are preallocated, because step 1 notices it.
//
// There is deliberately no goroutine that writes for the callers, since handing a batch over and
// back would add two wake-ups to each commit. Nor does a commit wait for a whole snapshot of the
// index. It encodes a few entries of one in step 1 ([Store.addIndexFrames]); see doc_recovery.go.
