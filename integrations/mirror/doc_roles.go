package mirror

// # The rules for roles in two regions
//
// A log's role consists of a kind, a term, "shared" (the last LSN that the term took over) and
// "next" (the first LSN after the latest skip). The mirror and the commands keep these rules.
// docs/INVARIANTS.md says which of them the models in test/spec check.
//
//   - A writer opens only a writable log (MR1).
//   - A command's open names a term. It is admitted only if the log has that term and is not
//     writable (MR2).
//   - The mirror stops at a lost range that was not in the source's record when it read the role
//     there (MR3).
//   - The mirror appends only to a copy, which first takes over the source's term (MR4).
//   - Of two writable sides, the mirror seals the one with the lower term (MR5).
//   - A switch seals the old home, and then fences it to learn the final tail (MR6).
//   - The new home becomes writable only when it has that tail (MR7).
//   - A switch makes the old home a copy only if its tail is not above the new home's "shared"
//     (MR8).
//   - A side takes over another's "next" with its term, and does so before it repeats that term's
//     lost range (MR9).
//   - A promotion raises the term, and skips LSNs from the higher of its tail and "next". A sealed
//     log skips twice as many, and raises its term by three (MR10).
//   - A promotion fences the log, and begins only if nobody has opened the log since (MR11).
//   - A repeated promotion goes on with the range that the first one chose (MR12).
//   - Rejoin fences the side, and then saves its records in all lost ranges of the leader, and the
//     objects that the leader lacks (MR13).
//   - Rejoin repeats only the lost ranges that begin within the side's log. A side that has lost
//     more is seeded anew (MR14).
//   - A command changes a side only if its role is still the one that the command has seen (MR15).
//   - A copy takes further records only after all its records from where a later epoch starts have
//     been compared. With memory durability, it takes an epoch's records only after its note names
//     that epoch. A copy that differs stops until a rejoin has saved those records. A switch opens
//     only a copy without doubt (MR16).
//   - The mirror drops a record only if a trim or a deletion at the true home says so. A
//     tombstone's epoch shows the term in which the log was deleted (MR17).
//   - A claim of the mirror says that this id had this LSN at this time. It counts only if the copy
//     has that LSN, and its note names the same source and term. A switch makes the first claim for
//     the former home, and a mirror's report counts for that copy only after the mirror's first
//     round (MR18).
//   - Objects of a copy are removed or overwritten only while it is a copy in the mirror's term,
//     and every log on that side that refers to it follows the same home. Each write is
//     conditional, so a late one undoes nothing. A deletion cannot be, so one that is delayed past
//     a promotion takes an object whose name the new home has used again (MR19).
//   - A switch is taken back by first closing the new home by compare-and-swap, with a term above
//     the seal's, and only then opening the old one in that term. A repeated switch overrules a
//     half-done cancellation with a still higher term (MR20).
//   - A deletion outranks every record of its log with a lower term. No client takes such a record
//     for the log, and the mirror seals it. Only a rejoin makes it a copy that the deletion may
//     reach (MR21).
//   - The times in a report or a note are on the clock of the bucket that has them. Each conversion
//     errs towards an older copy (MR22).
