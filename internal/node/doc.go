package node

// # A shard's turn and group commit
//
// A node may acknowledge a record only when it is durable, and a synced write costs about as much
// for one record as for hundreds. A shard therefore works in turns. It takes the requests that have
// arrived, for any of its logs, commits their effects in one write, and then sends their replies.
// What arrives during that write waits in the socket and forms the next batch. Batches thus grow
// with the load, and a lone append waits for no timer.
//
// A [thread] drives one shard, and is the only goroutine that touches the shard's protocol state.
// It owns a socket and a [shard.Core], which joins the state machine [protocol.Shard] to a store of
// package lst. HTTP handlers, other shards and background workers reach it through its bounded
// [inbox]. Because one goroutine orders all requests of a log, no append can slip past a promise
// that fences its writer (R5), and the state machine needs no lock.
//
// # One turn
//
// [thread.turn] takes these steps:
//
//  1. It sends the replies of earlier batches whose writes have finished ([pipeline.land]).
//  2. It reads the socket ([thread.receive]). [thread.admit] steps a request at once if it fits its
//     log's share of the batch, and otherwise copies it to the [backlog]. A step changes the state
//     machine and adds writes to the batch, but the core keeps the reply.
//  3. It moves the inbox's requests to the backlog ([thread.drain]), and fills the rest of the
//     batch from there ([scheduler.serve]). The length of the remaining queue steers the credit
//     that the acks grant to clients (CR1).
//  4. It does the periodic work that is due, such as planning what to archive ([thread.tick]), and
//     adds the reads for subscribers ([thread.readForFeeds]).
//  5. It ends the batch ([thread.commit]). [shard.Core.Commit] writes records and log states
//     atomically, and only then returns the replies, which [thread.answer] routes to their senders.
//  6. If no work remains, it sleeps until a packet, a wake-up, a finished write or a timer.
//
// A batch ends at [maxBatchBytes] or [maxBatchMessages], so that a flood cannot hold up replies.
// Since all logs wait for the same write, one bulk load would also lengthen everybody's commit.
// [shares] therefore limits what each log adds while others are active, and logs that make small
// commits go first (FA1 to FA4). The rest is served fairly, among tenants and then among their
// connections (FA5), so a client gains nothing by ignoring its credit. A request that finds the
// queues full is refused as overloaded (P15).
//
// # Overlapped writes
//
// An append that just misses a write waits for that write and then for its own. If the device takes
// several writes at once, step 5 can instead start the write and go on ([shard.Core.Start]), with
// up to [shard.MaxInFlight] batches under way. That costs a wake-up for each write, and splits what
// group commit would join. By default, [engine.Policy] therefore overlaps only while writes are
// slow, a few appends arrive during them, and the device is seen to keep its speed.
//
// # Invariants
//
//   - No reply leaves before its batch is committed (SH1). The state machine runs ahead of the
//     disk, and a client must not count an ack or a promise that a power cut could still erase.
//     Only the appends and watermarks of logs with memory durability are committed without a sync
//     (P14).
//   - Replies leave in the order of their batches, even if a batch writes nothing (SH6). The ack of
//     a duplicate may describe a record whose write is still in flight.
//   - Only appends, watermarks and reads overlap (SH7). Other requests, the tick and queries of the
//     status first wait for the disk, so they never build on a write that may yet fail.
//   - After a failed write the store is not used again (SH2), because its contents are unknown. If
//     the commit only ran out of space, nothing was written. The core then reloads the state
//     machine and drops the batch's replies, and the clients send their requests again.
//
// The thread never waits for the object store (A7). A request that must be checked against the
// log's metadata waits in a [protocol.Gate] while a worker reads it, and the turns go on. The
// records for a read by HTTP are loaded by its handler, from a view of the store. There is
// deliberately one write for the whole shard and not one for each log, and by default one shard for
// each disk, because each further shard splits the group commit.
