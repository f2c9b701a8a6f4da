// Package kafka is a gateway that speaks Kafka's protocol, and keeps everything in BtrLog. One
// partition is one log, and an acknowledgement means that a quorum has the batch on disk. Any
// number of gateways share the partitions, and take over from each other by fencing. README.md
// says what is supported. A program needs only [Run].
//
// # The path of a produce
//
// Each connection has two goroutines (conn.go). The first reads requests and begins them:
//
//  1. conn.readFrame (frame.go) takes a request's bytes from the socket, and parse (request.go)
//     decodes them.
//  2. call.begin (call.go) checks the login, and finds the handler in the table apis (apis.go).
//  3. call.produce (produce.go) waits for the tenant's quota (quota.go), finds the leader of each
//     partition (targets.go), and checks each batch (internal/batch). A partition's log is opened
//     at its first use (leaders.go), or ahead of it (open_ahead.go).
//  4. Partition.Append (internal/partition) recognises a repeated batch, or gives the batch its
//     offsets and passes it to [btrlog.Writer.AppendAt]. It does not wait for the commit, so the
//     goroutine goes on to the next request.
//
// The second goroutine finishes the requests, in the order in which they came:
//
//  5. production.finish (produce.go) calls Partition.Sync for each batch. That waits in
//     [btrlog.Writer.Sync] until a quorum has the batch, and wakes the fetches that wait for it.
//  6. conn.writeFrame (frame.go) sends the reply.
//
// # The path of a transaction
//
//  1. Before a transaction's first batch for a partition, its leader enlists the partition at the
//     coordinator (produce_transaction.go). That may be in another gateway (peers.go).
//  2. The producer asks the coordinator to commit (transactions.go, internal/coordinator). That
//     asks each participant what it has (participants.go), and commits its decision.
//  3. Each participant commits a marker. A partition's last stable offset then moves on, and a
//     shard of groups applies the transaction's offsets.
//
// # Who owns which state
//
//   - The catalog (internal/catalog) has the topics and the users, and says which gateway leads
//     what. It is a log that all gateways follow. A handler reads it through a View, which never
//     changes.
//   - A session (internal/catalog) is this gateway's membership. Partitions and groups are dealt
//     out to sessions in 240 bundles, called slots. A term is the time for which one session has
//     one slot.
//   - A leader (leaders.go) is the writer of one log, for one term. It holds a Partition
//     (internal/partition) or a Shard of consumer groups (internal/group). Each has its own locks,
//     and is rebuilt from its log in the next term.
//   - The gateway (gateway.go) has what the connections share: the above, the budgets of memory
//     and the counters.
//   - A conn (conn.go) has a socket and a login, and a call (call.go) has one request.
//
// A gateway can be replaced without knowing it. Its appends stay safe, because the successor fences
// a log before it uses it, and then sees all that was committed. But an answer from memory could be
// stale, so a handler first proves that the session is alive; see call.confirm. Answers that may
// lag a little rely on a recent proof instead; see Session.Renew.
package kafka
