package btrlog

import (
	"context"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/client/write"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Writer appends records to a log. It owns the log until the Writer is closed or is fenced by
// another open.
//
// A Writer is safe for concurrent use. Concurrent appends get their LSNs in an unspecified order.
type Writer struct {
	inner               *write.Writer
	mark                Mark    // of its client
	full, ended, closed lasting // the errors of TryAppend, Err and Close
}

// OpenWriter opens a log for writing. It fences the previous writer, recovers all committed
// records, and returns when a quorum has activated the new epoch. The caller must close the Writer.
//
// An open normally makes two conditional writes to the object store and reads no archived data. If
// ctx has no deadline, OpenWriter waits at most [Config.Timeout]. The errors are:
//
//   - [ErrNotFound]: the log does not exist.
//   - [ErrFenced]: a newer open has taken over the log, or the log has a higher generation.
//   - [ErrWriterActive]: [WriterOptions.IfSilentFor] was not met. Nothing was changed.
//   - [ErrKey]: [Config.Keys] does not match the log. Nothing was changed.
//   - [ErrWrongKind]: the log has the [Mark] of another program. Nothing was changed.
//   - [ErrReadOnly]: the log's home is another cluster. Nothing was changed.
//   - [ErrUnavailable]: the object store or the nodes in Error.Missing did not reply. No data is
//     lost, but the previous writer may already be fenced.
//   - [ErrDataLoss]: the log has positions, and its last record is unreadable. Opening such a log
//     requires reading that record, from the archive if necessary. With [AcceptLoss], the open can
//     skip the unreadable record.
//   - [ErrInvalid] or [ErrClosed]. See [WriterOptions.Force] for one cause.
//
// It is safe to repeat a failed call. If the call used [AcceptLoss], get the new epoch from
// [Client.Info] before you repeat it.
func (c *Client) OpenWriter(ctx context.Context, name string, o WriterOptions) (*Writer, error) {
	ctx = retry.HideCause(ctx)
	c, err := c.Home(ctx, name)
	if err != nil {
		return nil, err
	}
	options := o.inner()
	options.Kind = c.mark.Kind
	w, err := write.Open(ctx, c.inner.Client, name, options)
	if err != nil {
		return nil, public(err)
	}
	return &Writer{inner: w, mark: c.mark}, nil
}

// WriterInfo describes an open log.
type WriterInfo struct {
	Log       string
	ID        LogID
	Epoch     Epoch
	Start     LSN // the first LSN of this epoch
	Recovered LSN // the highest committed LSN when the open completed
	Next      LSN // the next LSN to be assigned
	Committed LSN // the highest LSN known to be committed
	Nodes     []NodeInfo
	// WriteQuorum is the number of nodes that must acknowledge a record to commit it.
	WriteQuorum int
	// Window is the maximum number of uncommitted records.
	Window int
	// Durability determines when the nodes acknowledge records.
	Durability Durability
	// Opened is the duration of the open, or of the latest successful Reopen.
	Opened OpenTimes
	// Repaired is the number of tail records that the open rewrote. Copied is the number of records
	// that it copied to new nodes.
	Repaired, Copied int
	// Lost lists the ranges that this open declared lost. It is always empty without AcceptLoss.
	Lost []LostRange
}

// Info returns the writer's current state. It sends no request.
func (w *Writer) Info() WriterInfo {
	in := w.inner.Info()
	cfg := &in.Opened.Config
	return WriterInfo{
		Log:         in.Log,
		ID:          LogID(cfg.Log),
		Epoch:       Epoch(cfg.Epoch),
		Start:       LSN(cfg.Start),
		Recovered:   LSN(cfg.Tail),
		Next:        LSN(in.Next),
		Committed:   LSN(in.Committed),
		Nodes:       memberInfo(cfg.Ensemble),
		WriteQuorum: cfg.Qw,
		Window:      int(cfg.Settings.Window),
		Durability:  Durability(in.Durability),
		Opened:      OpenTimes(in.Times),
		Repaired:    in.Opened.Repaired,
		Copied:      in.Opened.Copied,
		Lost:        lostRanges(in.Lost),
	}
}

// Append assigns the next LSN to rec and sends the record to the log's nodes. It does not wait for
// the commit: use [Writer.Sync] or [Writer.OnCommit] for that. Append copies rec, so the caller may
// reuse the slice. A record may be empty, and may be up to [MaxRecordBytes] long.
//
// Append blocks in only three cases: the window is full, the log is moving to other nodes, or the
// tenant's quota is used up. If ctx has no deadline, it waits at most [Config.Timeout]. If the wait
// for the quota would exceed the time limit, Append returns [ErrOverloaded] at once.
//
// A record is normally sent immediately. Under load, the client batches records in three cases:
//
//   - While four of this writer's sends are waiting to commit, further records are queued. They are
//     sent together when the oldest send commits, or when they fill a datagram.
//   - In a burst of more than 50,000 appends a second, one waiting send is enough for that. Sync
//     and a full window end the burst at once, and a writer with [Writer.OnCommit] has none.
//   - Each node serves the log on one thread, called a shard. If the shards that serve this log are
//     busy with other logs of the same Client, a record waits for the next reply from those shards.
//     The record then shares a packet with the records of the other logs. The wait lasts about a
//     millisecond at most.
//
// Queued records are not yet committed, and are lost if the process exits.
//
// An error always means that no LSN was assigned and nothing was written. Append returns
// [ErrUnavailable] if the wait for window space times out, and [ErrNotFound] if the log was
// deleted. It can also fail with [ErrTooLarge], [ErrFenced] or [ErrClosed].
func (w *Writer) Append(ctx context.Context, rec []byte) (LSN, error) {
	return lsnOf(w.inner.Append(ctx, rec))
}

// TryAppend is like [Writer.Append], but never blocks. If the tenant's quota is used up, it returns
// [ErrOverloaded], which says how long to wait. If the window is full, it returns [ErrWindowFull].
// To avoid allocation, a writer returns the same ErrWindowFull value each time. Do not modify that
// value.
func (w *Writer) TryAppend(rec []byte) (LSN, error) {
	lsn, err := w.inner.TryAppend(rec)
	if err == w.inner.ErrFull {
		return 0, w.full.public(err)
	}
	return lsnOf(lsn, err)
}

// AppendBatch appends recs atomically with consecutive LSNs, and returns the first and last LSN.
// After a crash, the log contains either all of the records or none. Like [Writer.Append],
// AppendBatch copies the records. It also blocks and fails in the same cases as Append.
//
// A batch must fit in the window, and is limited to [MaxBatchRecords] records and [MaxRecordBytes]
// in total. An empty batch causes [ErrInvalid].
func (w *Writer) AppendBatch(ctx context.Context, recs [][]byte) (first, last LSN, err error) {
	return rangeOf(w.inner.AppendBatch(ctx, recs))
}

// AppendAt is like [Writer.Append], but gives the record a position. Several records may have the
// same position.
//
// AppendAt returns [ErrInvalid] if the log was created without positions, or if pos is below the
// position of the previous record. That record may be from an earlier writer, and it may already
// have been trimmed.
func (w *Writer) AppendAt(ctx context.Context, pos Position, rec []byte) (LSN, error) {
	return lsnOf(w.inner.AppendAt(ctx, protocol.Position(pos), rec))
}

// AppendBatchAt is like [Writer.AppendBatch], but gives all the records the position pos. It checks
// the position like [Writer.AppendAt].
func (w *Writer) AppendBatchAt(ctx context.Context, pos Position, recs [][]byte) (first, last LSN, err error) {
	return rangeOf(w.inner.AppendBatchAt(ctx, protocol.Position(pos), recs))
}

// TryAppendBatch is like [Writer.AppendBatch], but never blocks. It fails like [Writer.TryAppend].
func (w *Writer) TryAppendBatch(recs [][]byte) (first, last LSN, err error) {
	return w.tried(w.inner.TryAppendBatch(nil, recs))
}

// TryAppendBatchAt is like [Writer.TryAppendBatch], but gives all the records the position pos.
func (w *Writer) TryAppendBatchAt(pos Position, recs [][]byte) (first, last LSN, err error) {
	return w.tried(w.inner.TryAppendBatch((*protocol.Position)(&pos), recs))
}

func (w *Writer) tried(first, last protocol.LSN, err error) (LSN, LSN, error) {
	if err == w.inner.ErrFull {
		return 0, 0, w.full.public(err)
	}
	return rangeOf(first, last, err)
}

func lsnOf(x protocol.LSN, err error) (LSN, error) { return LSN(x), public(err) }

func rangeOf(first, last protocol.LSN, err error) (LSN, LSN, error) {
	return LSN(first), LSN(last), public(err)
}

// Sync waits until all records up to and including lsn are committed, and then returns nil. If ctx
// has no deadline, Sync waits at most [Config.Timeout]. Cancelling ctx ends the wait but does not
// cancel the appends.
//
// An error does not mean that the records were discarded:
//
//   - [ErrUnavailable]: the records may yet become committed. If Error.Retryable is set, call Sync
//     again. Appending the records again could duplicate them.
//   - [ErrFenced] or [ErrClosed]: the writer has ended. The next open decides whether the records
//     are in the log.
//   - [ErrNotFound]: the log was deleted.
//   - [ErrInvalid]: lsn has not been assigned.
//
// Error.Unknown is set for all of these errors except ErrInvalid.
func (w *Writer) Sync(ctx context.Context, lsn LSN) error {
	return public(w.inner.Sync(ctx, protocol.LSN(lsn)))
}

// Committed returns the highest LSN that the writer knows to be committed. The value never
// decreases. A call costs one atomic load.
func (w *Writer) Committed() LSN { return LSN(w.inner.Committed()) }

// CommittedPosition returns the position of the last committed record, or zero if there is none.
// Once [Writer.Sync] has returned nil for a record, the result is at least that record's position.
// Later records with the same position may still be uncommitted. A call costs one atomic load.
//
// After an open, the result is the position of the log's last record, even if that record was
// trimmed. Records that were lost do not count as the last record.
func (w *Writer) CommittedPosition() Position { return Position(w.inner.CommittedPosition()) }

// OnCommit registers f to be called with the highest committed LSN whenever that LSN advances. If
// records are already committed, f is also called soon after registration. A writer can have
// several callbacks, and they stay registered for its lifetime. A nil f is ignored.
//
// Each call to f passes a higher LSN than the call before, and may cover many records. The last
// call to f happens before [Writer.Close] returns, unless Close times out.
//
// All callbacks of a writer run on one goroutine that holds no lock, so a slow f delays only other
// callbacks. f may call any method except [Writer.Close] and [Client.Close].
func (w *Writer) OnCommit(f func(LSN)) {
	if f != nil {
		w.inner.OnCommit(func(x protocol.LSN) { f(LSN(x)) })
	}
}

// OnCommitPosition registers f to be called with [Writer.CommittedPosition] whenever that position
// advances. If the position is already above zero, f is also called soon after registration. The
// rules of [Writer.OnCommit] apply.
func (w *Writer) OnCommitPosition(f func(Position)) {
	if f != nil {
		w.inner.OnCommitPosition(func(p protocol.Position) { f(Position(p)) })
	}
}

// Read appends the record at lsn to dst and returns the extended slice, which the caller owns.
// Unlike [Reader.Read], it can read a record as soon as Append has returned, for example to roll
// back a transaction. Do not expose uncommitted records outside this process, because a crash may
// still lose them.
//
// Uncommitted and recently committed records come from memory (see [WriterOptions.RetainRecords]).
// Trims, discards, accepted losses and deletions apply to committed ones as for [Reader.Read], so a
// call may wait up to 0.5 s for the log's metadata, even if ctx has ended. It does not if its
// record was committed in the last 0.4 s. For older records, Read calls [Reader.Read] and returns
// its errors. It changes no byte behind the slice that it returns.
//
// Read returns [ErrInvalid] if lsn has not been assigned. After the writer has ended, the outcome
// of uncommitted records is unknown, so reading an uncommitted record returns the error from
// [Writer.Err].
func (w *Writer) Read(ctx context.Context, lsn LSN, dst []byte) ([]byte, error) {
	out, err := w.inner.Read(ctx, protocol.LSN(lsn), dst)
	if err != nil && err == w.inner.Err() {
		return out, w.Err()
	}
	return out, public(err)
}

// Heartbeat tells the log's nodes that the application is still working. This keeps standbys that
// use [WriterOptions.IfSilentFor] from taking over the log while it is idle. Call Heartbeat about
// every 100 ms from the loop that does the application's work. A Writer never sends heartbeats by
// itself.
//
// Heartbeat does not block, appends no record and causes no disk write. If a node does not answer
// over UDP, Heartbeat also uses HTTP, which is the only case in which Heartbeat allocates memory.
// If the writer was fenced, it learns this from the nodes' replies and ends, which closes
// [Writer.Done]. After the writer has ended, Heartbeat does nothing.
//
// While a record is waiting to be committed, Heartbeat skips the nodes that have neither stored nor
// refused an append for two seconds. A writer whose appends or replies get lost therefore appears
// silent to standbys. A writer whose nodes are full does not.
func (w *Writer) Heartbeat() { w.inner.Heartbeat() }

// Confirm returns nil if no other writer had taken the log over when the call began. What the
// program had in memory before the call was therefore not stale. A commit proves the same, and is
// faster. But Confirm appends nothing, so it also works while the nodes are full.
//
// If ctx has no deadline, Confirm waits at most [Config.Timeout] for a write quorum, and then
// returns [ErrUnavailable]. If the writer has ended, it returns the error from [Writer.Err].
func (w *Writer) Confirm(ctx context.Context) error {
	ctx = retry.HideCause(ctx)
	return public(w.inner.Confirm(ctx))
}

// Trim permanently removes all records below the given LSN. Reading them then returns [ErrTrimmed].
// Trim returns once the log's metadata is updated. In the background, the nodes free disk space and
// delete archived objects that contain only trimmed records.
//
// Trim returns [ErrInvalid] if the LSN is greater than Committed() + 1. It can also fail with
// [ErrNotFound], [ErrUnavailable] or [ErrClosed]. If Error.Unknown is set, the trim may have been
// applied. It is safe to repeat the call.
//
// A writer that has ended trims nothing and returns the reason. If another writer has opened the
// log, Trim returns [ErrFenced] even if this writer has not noticed yet. See [Client.Trim].
func (w *Writer) Trim(ctx context.Context, before LSN) error {
	ctx = retry.HideCause(ctx)
	return public(w.inner.Trim(ctx, protocol.LSN(before)))
}

// TrimPosition permanently removes all committed records whose position is below the given one. If
// the given position is beyond the end of the log, all committed records are removed. The call
// succeeds if there is nothing to remove. It can fail like [Writer.Trim] and [Reader.Tail], and
// returns [ErrInvalid] if the log was created without positions.
func (w *Writer) TrimPosition(ctx context.Context, before Position) error {
	ctx = retry.HideCause(ctx)
	return public(w.inner.TrimPosition(ctx, protocol.Position(before)))
}

// Reopen moves an open writer to another set of nodes (P11). It acquires a new epoch, copies
// missing records to the new nodes, and resends uncommitted records with their original LSNs.
// Appends wait while it copies. Pending Sync calls complete in the new epoch.
//
// Most programs never call Reopen. A writer moves its log by itself when a node fails or is
// drained, and when the log is resized.
//
// After a failure, the state of the writer depends on the error:
//
//   - [ErrInvalid], or [ErrUnavailable] without Error.Unknown: the writer continues unchanged.
//   - [ErrUnavailable] with Error.Unknown: the writer still owns the log, but appends may wait
//     until another Reopen succeeds. That Reopen may repeat the options or name different nodes. If
//     the object store was the cause, the writer reopens the log by itself when the store returns.
//   - [ErrFenced], [ErrNotFound] or [ErrClosed]: the writer has ended. See [Writer.Err].
func (w *Writer) Reopen(ctx context.Context, to ReopenOptions) error {
	ctx = retry.HideCause(ctx)
	return public(w.inner.Reopen(ctx, to.inner().Write))
}

// Done returns a channel that is closed when the writer ends. [Writer.Err] then returns the reason.
//
// Only the nodes' replies can tell a writer that it was fenced. An idle writer therefore does not
// notice until it next sends a record, a watermark or a [Writer.Heartbeat].
func (w *Writer) Done() <-chan struct{} { return w.inner.Done() }

// Err returns the reason why the writer ended, or nil if it is still open. If Error.Unknown is set,
// the LSNs from Error.From to Error.To were still in flight when the writer ended. The next open
// decides whether those records are in the log.
func (w *Writer) Err() error { return w.ended.public(w.inner.Err()) }

// Close stops accepting appends and waits until all appended records are committed. It then seals
// the current segment and reports the watermark to a quorum, so the next writer has nothing to
// repair. If ctx has no deadline, Close waits at most [Config.Timeout].
//
// Even if Close fails, it releases the writer. Retrying does not help, because later calls return
// the result of the first call. The errors are:
//
//   - [ErrUnavailable]: the wait ended early. If Error.Unknown is set, the next open decides
//     whether the LSNs from Error.From to Error.To are in the log.
//   - [ErrFenced] or [ErrNotFound]: the writer had already ended for that reason.
//   - [ErrClosed]: the client was closed first.
func (w *Writer) Close(ctx context.Context) error {
	ctx = retry.HideCause(ctx)
	return w.closed.public(w.inner.Close(ctx))
}

// Archived is like [Reader.Archived]. It also works after the writer has ended.
func (w *Writer) Archived(ctx context.Context) (LSN, error) {
	ctx = retry.HideCause(ctx)
	return lsnOf(w.inner.Archived(ctx))
}

// EndSegment ends the current segment, so that the nodes archive it without waiting for
// [LogOptions.FlushAge]. It does not block. It returns false and does nothing if the segment is
// empty, or if the writer has ended. Each segment may cost an object.
func (w *Writer) EndSegment() bool { return w.inner.EndSegment() }

// Archive is like [Reader.AwaitArchived], and ends the segment of lsn to hasten that. Appends go on
// meanwhile. A short segment waits for its node's next pack, which by default takes up to 40
// seconds. Archive outlasts the end of the writer. It returns [ErrInvalid] if lsn is not committed.
func (w *Writer) Archive(ctx context.Context, lsn LSN) error {
	ctx = retry.HideCause(ctx)
	return public(w.inner.Archive(ctx, protocol.LSN(lsn)))
}
