package shard

// # A full shard
//
// A shard that has used up its disk budget refuses appends, but must still take part in opens and
// free its own space (P14, L4). It therefore reserves three segment files beyond the budget:
//
//   - One is for promises, activations and trims.
//   - Two are for repairs of a tail (P6), so that a log on full nodes can get a writer. Repeated
//     takeovers do not drain them, because nodes learn within 2 ms that a repair is committed, and
//     drop the repairs of failed opens (P18).
//   - Half of those two, plus one message, may fill gaps: damaged or missing committed records,
//     past which the node cannot archive. This quota is renewed when the shard restarts or is no
//     longer full. The node asks the log's other nodes to archive a larger gap.
//   - While the object store works, one file is rationed: it takes the next append of each log that
//     has at most 256 KiB unarchived before that append, or has waited two seconds. The node then
//     does not count as full.
//
// A node with less than a file or an eighth of its budget left archives all committed records,
// whatever their age. It rewrites what remains in its oldest file, if that frees space (relief.go).
// It does the same for the space of dropped repairs (P18), even if it is not short of space.
//
// A full node also checks the archive of a log whose unarchived records are all above the
// watermark, because that log may have moved.
