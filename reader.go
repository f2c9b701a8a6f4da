package btrlog

import (
	"context"
	"iter"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/client"
	"github.com/btrlog/btrlog/internal/client/read"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Reader reads the committed records of a log, from the nodes or from the archive. It never fences
// a writer. An idle Reader does no background work and does not need to be closed. It is safe for
// concurrent use.
type Reader struct {
	inner *read.Reader
	// onGap is set by CrossingGaps. It is a pointer, so that Readers stay comparable.
	onGap *func(LostRange) error
	lag   read.Lag
}

// Record is one record of a log.
type Record struct {
	LSN LSN
	// Epoch is the epoch to which the LSN belongs (see LogInfo.History), or zero if unknown. The
	// epoch may be unknown just after a takeover. It also becomes unknown after hundreds of further
	// takeovers, when it is dropped from the history.
	//
	// A takeover rewrites every record that is not known to be committed. Such a record keeps its
	// bytes, but may then report a higher Epoch.
	Epoch Epoch
	// Position is the record's position, or zero if the log has no positions.
	Position Position
	// Data is the record's payload. It is valid only until the next iteration. Copy it to keep it.
	Data []byte
	// More means that the next record belongs to the same batch. [Reader.Copies] does not set it.
	More bool
}

func init() { read.Public = public }

func recordOf(r read.Record) Record {
	return Record{LSN: LSN(r.LSN), Epoch: Epoch(r.Epoch), Position: Position(r.Position), Data: r.Data, More: r.More}
}

// OpenReader opens a log for reading. It can fail with [ErrNotFound], [ErrUnavailable] or
// [ErrClosed]. Opening needs no encryption keys, but Read, Scan and Follow check [Config.Keys].
//
// A reader that directly follows this client's [Client.OpenWriter], before any append, begins with
// the metadata that the takeover has written. It sees what another client has trimmed or changed
// since then within a second. The end of the log is never outdated.
func (c *Client) OpenReader(ctx context.Context, name string) (*Reader, error) {
	ctx = retry.HideCause(ctx)
	c, err := c.Home(ctx, name)
	if err != nil {
		return nil, err
	}
	return c.newReader(read.Open(ctx, c.inner.Conn, name))
}

// OpenArchiveReader opens a reader that uses only the object store. It is meant for use when all
// nodes of a log are gone. The Client should therefore access the object store directly, not
// through [Config.Nodes]. OpenArchiveReader can fail like [Client.OpenReader].
//
// The reader's [Reader.Tail] is the last committed record that the archive lists. Later records may
// have been acknowledged, but the reader reports them as [ErrNotFound]. The reader reports a gap in
// the archive as [ErrDataLoss] at once, even if a node could still fill the gap or the store's
// listing is merely lagging. [Reader.Follow] checks for new objects every two seconds. Its
// [Reader.Archived] ends before the first gap, and lists the store.
func (c *Client) OpenArchiveReader(ctx context.Context, name string) (*Reader, error) {
	ctx = retry.HideCause(ctx)
	c, err := c.Home(ctx, name)
	if err != nil {
		return nil, err
	}
	return c.newReader(read.OpenArchive(ctx, c.inner.Conn, name))
}

func (c *Client) newReader(r *read.Reader, err error) (*Reader, error) {
	if err != nil {
		return nil, public(err)
	}
	return &Reader{inner: r, lag: c.lag}, nil
}

// AcceptingLag returns a client whose readers act as with [Config.AcceptLag]. It shares its
// connections with c, so closing either closes both.
func (c *Client) AcceptingLag() *Client {
	accepting := *c
	accepting.lag = read.AcceptLag
	return &accepting
}

// AcceptingLag returns a Reader of the same log that acts as with [Config.AcceptLag].
func (r *Reader) AcceptingLag() *Reader {
	return &Reader{inner: r.inner, onGap: r.onGap, lag: read.AcceptLag}
}

// Name returns the log's name.
func (r *Reader) Name() string { return r.inner.Name() }

// ID returns the log's ID.
func (r *Reader) ID() LogID { return LogID(r.inner.ID()) }

// Info returns the log's metadata as this reader last read it, and sends no request. The open and
// each [Reader.Tail] read it. Unlike [Client.Info], it does not say which nodes were replaced.
func (r *Reader) Info() LogInfo {
	record, nodes := r.inner.Metadata()
	info, _ := logInfo(client.Log{Record: record, Nodes: nodes}, nil) // it only passes the error on
	return info
}

// Committed returns the highest LSN that this reader knows to be committed. The value never
// decreases. Committed sends no request, so the value may be stale. Use [Reader.Tail] for the
// current end of the log.
func (r *Reader) Committed() LSN { return LSN(r.inner.Committed()) }

// Tail returns the highest committed LSN, or 0 if the log is empty. It reads the log's metadata and
// queries the nodes. The result is linearizable: it covers every record whose Sync returned before
// the call, and no later Tail or Read contradicts it.
//
// If a writer failed during an append, it may be undecided whether the last LSNs are in the log.
// Tail then waits for the nodes that have not replied, or for the next open of the log. If the wait
// times out, Tail returns [ErrUnavailable] with the undecided range, which matches [ErrUndecided].
// It can also fail with [ErrNotFound], [ErrOverloaded] or [ErrClosed].
//
// The tail of a mirror's copy may be a minute old. If it may be older, Tail returns [ErrStaleCopy].
func (r *Reader) Tail(ctx context.Context) (LSN, error) {
	ctx = retry.HideCause(ctx)
	return lsnOf(r.inner.End(ctx, r.lag))
}

// Read appends the committed record at lsn to dst and returns the extended slice, which the caller
// owns. If ctx has no deadline, Read waits at most [Config.Timeout].
//
// A Reader keeps what Read has fetched, and reads ahead of calls that move through the log in
// either direction. The Readers of a Client share 64 MiB for that, and free what is not read for
// 30 seconds. Read also uses the memory of the Client's Writer.
//
// Read changes no byte behind the slice that it returns, even if it fails.
//
// A trim, discard, accepted loss or deletion by the same Client applies at once, and one by another
// client within a second. That holds for every record that Read, a scan or Follow returns, even if
// it was read ahead. A revocation applies to the fetched records of Read within a second too. For
// that, a Reader rereads the log's metadata twice a second while it is in use. Except for the first
// call after a pause, a read from memory waits for nothing, and succeeds even if ctx has ended.
//
// If the object store takes more than half a second, a Reader goes on with the metadata that it
// has. After a discard, accepted loss or deletion by the same Client, it waits instead.
//
// Read returns [ErrNotFound] if the record is not committed yet or the log was deleted. It returns
// [ErrInvalid] for LSN 0. It can also fail with [ErrTrimmed], [ErrDataLoss], [ErrUnavailable],
// [ErrOverloaded], [ErrKey], [ErrTampered] or [ErrClosed].
func (r *Reader) Read(ctx context.Context, lsn LSN, dst []byte) ([]byte, error) {
	out, err := r.inner.Read(ctx, protocol.LSN(lsn), dst)
	return out, public(err)
}

// Scan yields the committed records in the inclusive range [from, to], in order and exactly once.
// With from == 0, the scan starts at the oldest untrimmed record. With to == 0, it ends at the LSN
// that [Reader.Tail] returns when the scan starts. [Record.Data] is valid only until the next
// iteration.
//
// Scan switches between the archive and the nodes automatically. It reads ahead by up to 64 MiB
// from the archive, and by a few MiB from the nodes. If ctx has no deadline, [Config.Timeout]
// applies to each read, not to the whole scan. Records that are destroyed during the scan end it,
// as [Reader.Read] describes.
//
// An error ends the scan after all preceding records have been yielded:
//
//   - [ErrNotFound]: the next LSN is not committed, or the log was deleted.
//   - [ErrTrimmed] or [ErrDataLoss]: records are missing. A new scan can start after Error.To.
//   - [ErrKey] or [ErrTampered]: the next record cannot be decrypted.
//   - [ErrUnavailable], [ErrOverloaded] or [ErrClosed].
func (r *Reader) Scan(ctx context.Context, from, to LSN) iter.Seq2[Record, error] {
	ctx = retry.HideCause(ctx)
	return r.records(from, to, read.Forward, func(from, to protocol.LSN) iter.Seq2[read.Record, error] {
		return r.inner.Scan(ctx, from, to, r.lag)
	})
}

// ScanBackward yields the records that [Reader.Scan] would yield, from the last to the first. It
// reads ahead by up to 64 MiB. The lower LSN comes first here too, and a reversed range is
// [ErrInvalid]. If "to" is math.MaxInt64 or more, it means the end of the log, as zero does.
//
// It ends with [ErrTrimmed] or [ErrDataLoss] after the records above the missing range. To go on,
// pass Error.From-1 as "to". If "to" is not committed, it yields only [ErrNotFound].
func (r *Reader) ScanBackward(ctx context.Context, from, to LSN) iter.Seq2[Record, error] {
	ctx = retry.HideCause(ctx)
	return r.records(from, to, read.Backward, func(from, to protocol.LSN) iter.Seq2[read.Record, error] {
		return r.inner.ScanBackward(ctx, from, to, r.lag)
	})
}

// ScanStored is like [Reader.Scan], but yields the records of an encrypted log without decrypting
// or authenticating them. It needs no keys, so a backup job can use it.
func (r *Reader) ScanStored(ctx context.Context, from, to LSN) iter.Seq2[Record, error] {
	ctx = retry.HideCause(ctx)
	return r.records(from, to, read.Forward, func(from, to protocol.LSN) iter.Seq2[read.Record, error] {
		return r.inner.ScanStored(ctx, from, to, r.lag)
	})
}

// Copy is one stored copy of a record. Its Epoch may be zero.
type Copy struct {
	Record
	// Object says where in the archive the copy is. It is empty if the record was not archived yet.
	Object string
}

// Copies is [Reader.ScanStored] for an auditor, who knows that the records in [from, to] were
// committed before the call. Archived objects may overlap, and a scan takes one copy of each
// record. Copies yields every copy that the archive may give to any reader, in no particular order.
// It reads from the nodes only what they have not archived.
//
// Each missing range is an [ErrTrimmed] or [ErrDataLoss] with Error.From and Error.To, and the
// iteration goes on. An archived record that only a node still has counts as lost, once the store's
// listing lag has passed. Any other error of [Reader.Scan] ends the iteration.
func (r *Reader) Copies(ctx context.Context, from, to LSN) iter.Seq2[Copy, error] {
	ctx = retry.HideCause(ctx)
	return func(yield func(Copy, error) bool) {
		r.inner.Copies(ctx, protocol.LSN(from), protocol.LSN(to), func(r read.Record, object string, err error) bool {
			return yield(Copy{recordOf(r), object}, public(err))
		})
	}
}

// Follow yields committed records, starting at the given LSN. At the end of the log, it waits for
// new records. With from == 0, it starts at the oldest untrimmed record. [Record.Data] is valid
// only until the next iteration.
//
// Follow continues across takeovers, node changes, outages and overload. It waits for one node to
// report the next commit, and checks the other nodes if nothing arrives. It so finds the last
// records of a writer that has died, too. The iteration ends when the caller leaves the loop, or
// with an error:
//
//   - [ErrTrimmed] or [ErrDataLoss]: records are missing. A new Follow can start after Error.To.
//   - [ErrNotFound]: the log was deleted.
//   - [ErrUnavailable]: ctx has ended, and the error wraps the context's error. If from is 0,
//     Follow also fails this way when it cannot read the log's metadata at the start.
//   - [ErrKey] or [ErrTampered]: the next record cannot be decrypted.
//   - [ErrClosed].
func (r *Reader) Follow(ctx context.Context, from LSN) iter.Seq2[Record, error] {
	ctx = retry.HideCause(ctx)
	return r.records(from, 0, read.Forward, func(from, _ protocol.LSN) iter.Seq2[read.Record, error] {
		return r.inner.Follow(ctx, from)
	})
}

// CrossingGaps returns a Reader of the same log whose scans and Follow go on beyond a range that an
// operator has given up with [AcceptLoss]. They call report with the whole range, between the
// records on its two sides. If report returns an error, the iteration ends with it. The range has
// no time. Any other loss still ends the iteration with [ErrDataLoss].
//
// The gap may cut a transaction, and records in it may have been acknowledged. If the caller has
// seen one of them, its state is ahead of the log, and it must not append changes on top of that.
func (r *Reader) CrossingGaps(report func(LostRange) error) *Reader {
	return &Reader{inner: r.inner, onGap: &report, lag: r.lag}
}

func (r *Reader) records(from, to LSN, order read.Order, run read.Run) iter.Seq2[Record, error] {
	if r.onGap == nil {
		return records(run(protocol.LSN(from), protocol.LSN(to)))
	}
	return records(r.inner.Crossing(protocol.LSN(from), protocol.LSN(to), order, run, func(l protocol.Lost) error {
		return (*r.onGap)(LostRange{From: LSN(l.From), To: LSN(l.To), Epoch: Epoch(l.Epoch), Skipped: l.Skipped})
	}))
}

func records(inner iter.Seq2[read.Record, error]) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		inner(func(r read.Record, err error) bool {
			return yield(recordOf(r), public(err))
		})
	}
}

// Seek returns the LSN of the first committed record whose position is at least pos. The search
// covers every record whose Sync returned before the call, and ignores the ranges in
// [LogInfo.Lost]. Seek does not change the reader: pass the result to [Reader.Scan] or
// [Reader.Follow]. If ctx has no deadline, Seek waits at most [Config.Timeout]. The errors are:
//
//   - [ErrNotFound]: no such record is committed yet, or the log was deleted. Error.Retryable is
//     set only in the first case.
//   - [ErrTrimmed]: the requested record is trimmed. However, if the last trimmed record was
//     unreadable at the time of the trim, the error means only that the requested record may have
//     been trimmed.
//   - [ErrDataLoss]: the record may be in a range that is missing but was not declared lost.
//   - [ErrInvalid]: the log was created without positions.
//   - [ErrUnavailable], [ErrOverloaded] or [ErrClosed].
func (r *Reader) Seek(ctx context.Context, pos Position) (LSN, error) {
	ctx = retry.HideCause(ctx)
	return lsnOf(r.inner.Seek(ctx, protocol.Position(pos), r.lag))
}

// WriterSilence returns how long the log's writer has gone without reaching enough nodes to commit
// a record. Appends, [Writer.Heartbeat] and the steps of an open all count as activity. Each node
// measures the silence on its own monotonic clock. Time before the node started, and time during
// which the node was stalled, do not count as silence. For a log that was never opened, the result
// is more than a century.
//
// A call sends one small request to each node, and returns as soon as a quorum agrees. It reads the
// log's metadata only if the log may have been opened, moved or deleted since the metadata was last
// read. Calls are therefore cheap enough for a standby to poll WriterSilence, and then open the log
// with [WriterOptions.IfSilentFor].
//
// WriterSilence does not retry. It returns [ErrUnavailable] if fewer nodes reply than a takeover
// would need. It can also fail with [ErrNotFound] or [ErrClosed].
func (r *Reader) WriterSilence(ctx context.Context) (time.Duration, error) {
	ctx = retry.HideCause(ctx)
	silence, err := r.inner.WriterSilence(ctx)
	return silence, public(err)
}

// Await waits until the record at lsn is committed, and returns the highest LSN that is known to
// be. It transfers at most that one record, and needs no keys. Like [Reader.Follow], it outlasts
// outages, and [Config.Timeout] does not apply. It returns [ErrNotFound] if the log was deleted,
// [ErrUnavailable] when ctx ends, or [ErrClosed].
func (r *Reader) Await(ctx context.Context, lsn LSN) (LSN, error) {
	ctx = retry.HideCause(ctx)
	return lsnOf(r.inner.Await(ctx, protocol.LSN(lsn)))
}

// Archived returns the LSN up to which the log is in the object store, and so survives the loss of
// all its nodes. Trimmed records count as archived. The result may lag, but is never too high.
//
// A program that replaces old records by a checkpoint in the log should trim them only when
// its last record is archived. Until then, the loss of all nodes would take the checkpoint, and
// leave nothing to begin from.
//
// A call sends one small request to each node, and rarely one to the object store. It returns
// [ErrUnavailable] if no node answers, and can also fail with [ErrNotFound] or [ErrClosed].
func (r *Reader) Archived(ctx context.Context) (LSN, error) {
	ctx = retry.HideCause(ctx)
	return lsnOf(r.inner.Archived(ctx))
}

// AwaitArchived returns when [Reader.Archived] has reached lsn. In a quiet log, that takes
// [LogOptions.FlushAge] and a little more. It outlasts outages, and [Config.Timeout] does not
// apply. It returns [ErrUnavailable] when ctx ends, [ErrNotFound] or [ErrClosed].
func (r *Reader) AwaitArchived(ctx context.Context, lsn LSN) error {
	ctx = retry.HideCause(ctx)
	return public(r.inner.AwaitArchived(ctx, protocol.LSN(lsn), nil))
}
