// Package btrlog is the client of BtrLog, a replicated write-ahead log for cloud databases.
//
// A log is a sequence of records with one writer at a time. Records have consecutive log sequence
// numbers (LSNs), starting at 1. The writer sends each record to all nodes of the log. A record is
// committed when it and all earlier records are durable on a write quorum, by default two of three
// nodes. This normally takes one network round trip. The nodes archive the log to an object store
// in the background.
//
//	          ┌──► node 1 ──┐
//	Writer ───┼──► node 2 ──┼──► object store
//	          └──► node 3 ──┘         │
//	                 │ recent         │ archived
//	                 └───► Reader ◄───┘
//
// This code appends to a log that [Client.Create] has created. Error handling is omitted.
//
//	client, err := btrlog.Connect(ctx, btrlog.Config{StoreURL: "file:///var/lib/btrlog/store"})
//	w, err := client.OpenWriter(ctx, "orders", btrlog.WriterOptions{})
//	lsn, err := w.Append(ctx, record) // does not wait for the nodes
//	err = w.Sync(ctx, lsn)            // waits until all records up to lsn are committed
//
// # The client's methods, by task
//
// Most programs need only the first two groups.
//
//   - Write and read: [Client.OpenWriter] and [Client.OpenReader]. [Client.OpenArchiveReader] reads
//     the archive alone. [Client.AcceptingLag] returns a client whose readers may lag.
//     [Client.Close] closes the client.
//   - Manage logs: [Client.Create], [Client.Info], [Client.Logs] and [Client.UpdateLog].
//     [Client.Activity] tells which of many logs are in use.
//   - Remove records or logs: see the next section.
//   - Protect logs from other programs: [Client.SetHold] and [Client.ReleaseHold] keep records.
//     [Client.As] and [Client.SetMark] reserve a log for one kind of program.
//   - [Writer.Declare] and [Client.CheckDeclare] say what belongs to a log, and [Client.Belongings]
//     finds that out. [Client.NameOf] finds a log by its ID.
//   - Check before you act: [Client.CheckRights] and [Client.CheckOpen].
//   - Use several clusters: [Client.Home] finds the one in which a log can be written, and
//     [Client.AwaitMove] and [Client.AwaitNewHome] wait for that to change. See also
//     [Client.Cluster] and [Client.HasSeveralClusters].
//   - Keep objects beside a log: [Client.ObjectStore] and [Client.ListingLag]. [Client.StoreTime]
//     and [Client.ClusterTime] tell ages without the host's clock.
//   - Operate a cluster: [Client.Nodes], [Client.MoveLog] and [Client.RetireNode].
//   - Observe: [Client.Stats] and [Client.Metrics]. [Client.AuditGateway] adds to the audit log.
//
// # Which trim and which deletion
//
// A trim removes the records before an LSN, and keeps that one. Each kind also has a form that
// takes a [Position].
//
//   - The log's writer calls [Writer.Trim] or [Writer.TrimPosition]. They fail once another writer
//     has taken over.
//   - Any other program that has read the log to choose the point calls [Client.TrimLog] or
//     [Client.TrimLogPosition]. They take a [LogInfo], so they spare a new log of the same name.
//   - [Client.Trim] and [Client.TrimPosition] trim whichever log has the name now.
//   - To trim by age or size, set the log's retention with [Client.UpdateLog].
//
// To delete a log, prefer [Client.DeleteLog]. It takes a [LogInfo] too, so it is safe to repeat.
// Its [Terms] offer a dry run, further conditions, and ways to override a [Hold] or a read-only
// [Role]. Each of the other deletions has fixed terms.
//
//   - [Client.Delete] deletes whichever log has the name now.
//   - [Client.DeleteHeld] does that even if the log has holds or is read-only.
//   - [Client.DeleteUnchanged] deletes a log only if nobody has opened it since it was read.
//
// [Client.IsDeleted] confirms a deletion. The nodes then remove the objects beside the log;
// [Client.Sweep] does so at once, and [Client.ForecastSweep] is its dry run.
//
// [Client.DiscardLog] and its short form [Client.Discard] give up the newest records instead, such
// as those that were appended by mistake.
//
// # Where records are
//
// Four LSNs mark the boundaries between the parts of a log. The highest committed LSN is also
// called the watermark.
//
//	        trimmed        archived     committed     assigned
//	───────────┼──────────────┼─────────────┼────────────┼──► LSN
//	ErrTrimmed │ object store │  log nodes  │ in flight  │
//
// A [Reader] returns only committed records, wherever they are stored. [Writer.Read] also returns
// records that are still in flight. To roll back, call Read for each record, which reads ahead, or
// [Reader.ScanBackward].
//
// # Cost of a record
//
// A record that fits a datagram travels by UDP, and a larger one uses an open TCP connection. Up to
// about 1 KiB, size hardly affects latency. For large records, the cost is proportional to the
// size. Small records are much cheaper if several are appended before each Sync, because they share
// packets and disk writes. docs/BENCHMARKS.md has the figures.
//
// # Failover
//
// If the writer's host fails, another host calls [Client.OpenWriter]. This takeover fences the old
// writer, which means that the old writer can commit no new records. The new writer continues the
// log with every committed record intact. Records that were in flight may or may not be in the log.
//
// # Encryption
//
// With [Config.Keys], the client encrypts each record before it leaves the process. Neither the
// nodes nor the object store can read or change the record. See docs/SECURITY.md.
//
// # Errors and timeouts
//
// Every error is an [*Error]. It reports whether the operation may have taken effect, whether a
// retry may help, and which nodes did not reply. If a context has no deadline, [Config.Timeout]
// applies. Cancelling a context ends the wait but does not undo the operation: a record that has an
// LSN may still be committed. The error then matches the context's error. It only quotes the cause,
// which may be the error of another log.
//
// # Concurrency and buffers
//
// [Client], [Writer] and [Reader] are safe for concurrent use. One Client can serve all logs of a
// process. Appends copy their records, so the caller may reuse its buffers when the call returns.
// Iterators reuse the memory of [Record.Data], so the caller must copy data that it wants to keep.
package btrlog
