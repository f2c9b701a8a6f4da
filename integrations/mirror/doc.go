// Package mirror keeps copies of logs in a second cluster, and moves the logs' home between the
// two. docs/REGIONS.md is the manual.
//
// A copy has its original's id, LSNs, positions, batches and stored bytes, so nothing here needs
// keys. The end of the copy is the only cursor. All else that matters is the role in the two
// clusters' records of the log, which changes by compare-and-swap. So every step can be repeated
// after a crash. test/spec has a model of those steps.
//
// All work on a log begins with a view of both sides, whose state package internal/meta/pairs
// names (link.go). The parts are these:
//
//   - A pair copies records while the state allows it (pair.go), once it has proved that the copy
//     is a prefix (proof.go). One round reads the original's tail, copies the objects that records
//     may name, waits for the logs to which they may refer, and then appends.
//   - An upkeep copies the other objects, and lets trims and deletions follow after a delay
//     (upkeep.go, waits.go).
//   - A [Mirror] has a worker for each busy log, which acts on its state (worker.go, states.go).
//     It learns from the source's nodes which logs need a round (watch.go), and from listings which
//     have other changes (scan.go). Both feed one table (table.go), which has the state of each
//     busy log (progress.go). Its report claims how old each copy is (report.go).
//   - A name stands for a log with its parts and needs (belongings.go, reach.go). The commands find
//     the logs that must have one home (sets.go), make a [Plan], and only then act.
//     [Switch] runs the rounds itself. [ReadStatus] and [Promote] need only the copies' cluster,
//     and test the report against each copy (assess.go).
//
// Only what a later epoch may have replaced needs a comparison, because a note beside the copy
// names the source's history. So writers compute no running hash. A pair's state and the sets of
// logs are computed, because a restore or a new fork would falsify stored ones. The mirror places
// no hold at the source, so a lost region cannot fill the other's bucket.
//
// Unlike the other integrations, this package belongs to the client's module, because it works on
// the metadata and needs no other library.
package mirror
