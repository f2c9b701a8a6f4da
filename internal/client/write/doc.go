package write

// # The writer's window and flow control
//
// A writer serves two kinds of caller with one path. A database that commits one record at a time
// wants it on the wire at once. A bulk load wants large messages, because a send costs a system
// call whatever its size, and it must be slowed down before it fills the nodes' queues. So each
// append meets two decisions: whether the record may get an LSN, and when it is sent. An assigned
// LSN is spent, and holds up all later ones until it commits (P9, P10). The first decision
// therefore takes all the back pressure, and overload slows [Writer.Append] rather than
// [Writer.Sync].
//
// [protocol.Writer] is the state machine. It owns the window, a ring buffer that keeps a copy of
// each record until a write quorum stores it, and for a while longer for slow nodes and for reads.
// [Writer] adds the lock, the clock and the waiting callers. The client's [transport.Transport]
// keeps what all its logs share: the sockets, and the account of each node.
//
// # Admission
//
// [Writer.appendLocked] assigns an LSN only if the record passes four limits:
//
//   - The tenant's quota. A node stores a record that overdraws it, and asks for a pause in its
//     ack. Refusing the record would not help, because it already owns an LSN.
//   - The client's budget of bytes in flight to each node (FL6), which [account.hasRoom] consults.
//     Hundreds of full windows would queue more than the nodes can commit in time. Room at a write
//     quorum is enough, so one slow node stops no log. Bytes that a node does not acknowledge count
//     only against other logs in that state, so a hung disk does not slow the logs of another.
//   - The credit of a crowded shard (CR1), because no client knows what the others have in flight.
//     While its queue is long, the shard's acks carry a limit, which takes the place of the budget.
//     The client's logs then take turns. A log with little in flight needs no credit (CR2).
//   - The window, which bounds the uncommitted LSNs and their bytes. A takeover and a damaged node
//     both rely on the bound on LSNs to tell how far a log can reach (LY5, D3).
//
// An append that finds no room joins a [waitQueue], and the log's next commit wakes the first in
// line. A log with nothing in flight expects no commit, so it also queues in the transport, which
// calls [writerHandler.Grant] when its turn comes. [Writer.TryAppend] fails instead of waiting.
//
// # Sending
//
// While fewer than [protocol.WriterConfig.Flights] partly filled messages are uncommitted, a record
// leaves at once (FL1). Otherwise it is held until the oldest of them commits, or until the held
// records fill a message (FL2, FL3). The acks thus set the pace, and no timer waits for records
// that may never come. In four situations, fewer and larger messages are worth a longer wait:
//
//   - A [burst] is a caller that appends quickly and waits for nothing. It gets one flight and
//     large messages (FL7), until somebody calls Sync or an append finds no room. Within a burst,
//     [joining] lets appends that only add to the held records share one reading of the clock
//     (FL9).
//   - A crowded shard serves its clients in turns, by granting them credit. When its turn comes, a
//     writer gathers records for at most 2 ms, so that the turn costs few messages (FL8).
//   - In a group commit, one ack wakes many callers, and each appends again at once. They would use
//     up the flights with one record each, so eight or more share their next send ([group], FL10).
//   - [Writer.sendOrDefer] waits, for about a millisecond at most, while the log's shards owe
//     replies to the client's other logs. The deferred logs then share a packet. A common buffer
//     for each shard would do the same, but every append would lock one buffer per node.
//
// # The path of an append
//
// [Writer.append] steps the machine under the lock and encodes what is due, once for all nodes. It
// sends after unlocking. Acks arrive in [writerHandler.OnAck], on the transport's receiver or on a
// caller of Sync that receives in its place. The machine commits in LSN order, and releases the
// held records. [Writer.advance] then publishes the watermark, wakes the callers that wait for it
// or for room, and settles the account. A record without an ack is sent again with the same bytes,
// when a later one is acknowledged first or a timer expires.
//
// Holding a record back changes only when it is sent. Its LSN, its bytes and its place in a segment
// are fixed at admission, and the machine counts no ack for a record that it has not sent. No rule
// of safety therefore depends on when records leave.
