// Package explore is a model checker for the real state machines of internal/protocol. The
// simulator samples long runs of the whole system. The explorer instead visits every reachable
// state of a small world: one log, a few nodes, a few opens and a few records.
//
// A state consists of the nodes, the clients, the log's metadata record and the messages in flight
// (parts.go). The search is breadth-first (explore.go), so the path to a violation is as short as
// possible. Every step is checked against the safety properties S1 to S6 (check.go).
//
// The search treats states with equal fingerprints as one state. A fingerprint must therefore cover
// every field that can affect safety. Fingerprints are computed by reflection, so a new field of a
// state machine is covered automatically. Fields that get special treatment are listed by name in
// fingerprint.go. If you rename one of them, update that file.
package explore
