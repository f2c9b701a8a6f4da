// Package mirror keeps copies of logs in a second cluster, and moves the logs' home between the
// two. docs/REGIONS.md is the manual.
//
// A copy has its original's id, LSNs, positions, batches and stored bytes, so nothing here needs
// keys. The end of the copy is the only cursor. All else that matters is the role in the two
// clusters' records of the log, which changes by compare-and-swap. So every step can be repeated
// after a crash. test/spec has a model of those steps.
//
// One round for a log reads the original's tail, copies the objects that records may name, waits
// for the logs to which they may refer, and then appends (pair.go). A log's upkeep copies the other
// objects, and lets trims and deletions follow after a delay (upkeep.go). A [Mirror] learns from
// the source's nodes which logs need a round (watch.go), and from listings which have other
// changes (scan.go). [Switch] runs the same rounds itself.
//
// Unlike the other integrations, this package belongs to the client's module, because it works on
// the metadata and needs no other library.
package mirror
