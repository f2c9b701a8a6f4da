package btrlog

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/btrlog/btrlog/internal/client/encrypt"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/stagetrace"
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

// never is a time that no clock reaches.
const never = protocol.Time(math.MaxInt64)

// Writer appends records to a log. It owns the log until the Writer is closed or is fenced by
// another open.
//
// A Writer is safe for concurrent use. Concurrent appends get their LSNs in an unspecified order.
type Writer struct {
	client   *Client
	name     string
	id       protocol.LogID
	endpoint *transport.Endpoint
	errFull  error // TryAppend's ErrWindowFull, preallocated so that overload creates no garbage

	noAppends   bool               // see WriterOptions.NoAppends
	maintenance bool               // see Client.MoveLog
	decrypter   *encrypt.Decrypter // nil if the client has no keys

	ctx    context.Context // ends when the writer does
	cancel context.CancelFunc
	done   chan struct{}

	committed atomic.Uint64
	position  atomic.Uint64 // see CommittedPosition
	// windowFull is set when an append finds no free LSN, and cleared by the next commit. TryAppend
	// checks it without the lock, so that rejected appends do not starve the processing of acks.
	windowFull  atomic.Bool
	pausedUntil atomic.Int64 // protocol.Time before which no LSN is assigned; see notePause
	askedAt     atomic.Int64 // protocol.Time; see askAgain

	reopen  chan struct{} // its one slot is held during a reopen
	obeying atomic.Bool   // an order of the healer is being carried out

	mu          sync.Mutex
	machine     *protocol.Writer
	metadata    meta.LogRecord
	owner       meta.Owner // the log's owner as last seen: this writer, or maintenance since
	nonce       string     // set while a request for a new epoch has an unknown outcome
	result      *protocol.OpenResult
	times       OpenTimes                             // stage durations of the latest open
	firstEpoch  protocol.Epoch                        // see takeoverResult
	peers       []*transport.Peer                     // in the order of the ensemble
	statuses    [protocol.MaxEnsemble]protocol.Status // the last reply of each peer
	pauses      [protocol.MaxEnsemble]protocol.Time   // until when each peer has asked for a pause
	quorum      int                                   // the write quorum among peers
	deferred    bool                                  // the transport will call Flush
	unsentBytes int                                   // appended since the last send
	sends       []protocol.Send
	push        protocol.Watermark // scratch
	armed       protocol.Time      // when the transport will call Tick
	err         *Error             // why the writer ended; never changes once set
	closing     bool
	wide        bool          // see worthWidening
	drained     chan struct{} // closed when a closing writer is settled
	closed      bool          // a Close call has finished
	closeErr    *Error        // the result of the first Close
	sealed      bool
	reopening   bool // Reopen has acquired an epoch but not yet activated it
	mending     mending
	optionsAt   protocol.Time // when the log's options were read; see refreshOptions
	waiters     waiterPool
	syncs       waitHeap
	space       waitQueue
	nextExpiry  protocol.Time // earliest time limit of a waiter

	callbacks callbacks
	reader    ownReader

	mode   mode
	stamps stamps
	tracer tracer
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
	// Qw equals WriteQuorum.
	//
	// Deprecated: Use WriteQuorum.
	Qw int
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

func (c *Client) newWriter(ctx context.Context, name string, t *takeoverResult, o *WriterOptions) (*Writer, error) {
	cfg := t.result.Config
	cfg.WindowBytes, cfg.Retain, cfg.RetainBytes = o.WindowBytes, o.RetainRecords, o.RetainBytes
	cfg.BlockBytes = wire.BlockLimit(t.limit)
	if !o.maintenance {
		var err error
		if cfg.Position, err = c.recoverPosition(ctx, t, o.AcceptLoss != nil); err != nil {
			return nil, err
		}
		c.followOrders()
	}
	m, err := protocol.NewWriter(cfg, c.now())
	if err != nil {
		return nil, err
	}
	m.SetFlushAge(t.metadata.Settings().FlushAgeMS)
	if c.config.Keys != nil {
		m.SetCipher(c.config.Keys.ring.Encrypter(encrypt.Records(cfg.Log)))
	}
	w := &Writer{
		noAppends:   o.NoAppends,
		maintenance: o.maintenance,
		decrypter:   c.decrypter(cfg.Log),
		client:      c,
		name:        name,
		id:          cfg.Log,
		machine:     m,
		metadata:    t.metadata,
		owner:       t.metadata.Owner(),
		result:      t.result,
		times:       t.times,
		firstEpoch:  t.firstEpoch,
		armed:       never,
		nextExpiry:  never,
		reopen:      make(chan struct{}, 1),
		done:        make(chan struct{}),
		drained:     make(chan struct{}),
	}
	w.endpoint = c.transport.NewEndpoint(w.id, writerHandler{w})
	w.errFull = w.refused("append", errNoSpace)
	w.mode = modeOf(Durability(t.metadata.Options.Durability))
	w.optionsAt = c.now()
	w.tracer.every = stagetrace.Interval(c.config.TraceEvery)
	w.ctx, w.cancel = context.WithCancel(c.ctx)
	w.position.Store(uint64(cfg.Position))
	w.committed.Store(uint64(m.Committed()))
	w.setPeers(w.endpoint.Connect(ctx, w.ctx, cfg.Ensemble), cfg.Qw)
	w.endpoint.Register()
	if c.closed() { // a concurrent Client.Close may have missed the new endpoint
		w.clientClosed()
		return nil, closedError("open writer", name)
	}
	w.mu.Lock()
	w.advanceAndUnlock()
	return w, nil
}

// Info returns the writer's current state. It sends no request.
func (w *Writer) Info() WriterInfo {
	w.mu.Lock()
	defer w.mu.Unlock()
	cfg := &w.result.Config
	lost := slices.DeleteFunc(lostRanges(w.metadata.Lost), func(l LostRange) bool {
		return l.Epoch != Epoch(cfg.Epoch) && l.Epoch != Epoch(w.firstEpoch)
	})
	return WriterInfo{
		Log:         w.name,
		ID:          LogID(w.id),
		Epoch:       Epoch(cfg.Epoch),
		Start:       LSN(cfg.Start),
		Recovered:   LSN(cfg.Tail),
		Next:        LSN(w.machine.Next()),
		Committed:   LSN(w.machine.Committed()),
		Nodes:       memberInfo(cfg.Ensemble),
		WriteQuorum: cfg.Qw,
		Qw:          cfg.Qw,
		Window:      int(cfg.Settings.Window),
		Durability:  Durability(w.metadata.Options.Durability),
		Opened:      w.times,
		Repaired:    w.result.Repaired,
		Copied:      w.result.Copied,
		Lost:        lost,
	}
}

func memberInfo(e protocol.Ensemble) []NodeInfo {
	out := make([]NodeInfo, len(e))
	for i, m := range e {
		out[i] = NodeInfo{Name: string(m.Node), Incarnation: uint64(m.Incarnation), Zone: m.Zone}
	}
	return out
}

// Append assigns the next LSN to rec and sends the record to the log's nodes. It does not wait for
// the commit: use [Writer.Sync] or [Writer.OnCommit] for that. Append copies rec, so the caller may
// reuse the slice. A record may be empty, and may be up to [MaxRecordBytes] long.
//
// Append blocks in only three cases: the window is full, the log is moving to other nodes, or the
// tenant's quota is used up. If ctx has no deadline, it waits at most [Config.Timeout]. If the wait
// for the quota would exceed the time limit, Append returns [ErrOverloaded] at once.
//
// A record is normally sent immediately. Under load, the client batches records in two cases:
//
//   - While four of this writer's sends are waiting to commit, further records are queued. They are
//     sent together when the oldest send commits, or when they fill a datagram.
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
	_, last, err := w.appendOrWait(ctx, "append", nil, rec, nil)
	return last, err
}

// TryAppend is like [Writer.Append], but never blocks. If the tenant's quota is used up, it returns
// [ErrOverloaded], which says how long to wait. If the window is full, it returns [ErrWindowFull].
// To avoid allocation, a writer returns the same ErrWindowFull value each time. Do not modify that
// value.
func (w *Writer) TryAppend(rec []byte) (LSN, error) {
	if w.windowFull.Load() && !w.paused() {
		return 0, w.errFull
	}
	_, last, err := w.append(nil, rec, nil)
	switch {
	case err == errNoSpace:
		return 0, w.errFull
	case err == errPaused:
		return 0, w.overloaded("append")
	case err != nil:
		return 0, w.refused("append", err)
	}
	return LSN(last), nil
}

// AppendBatch appends recs atomically with consecutive LSNs, and returns the first and last LSN.
// After a crash, the log contains either all of the records or none. Like [Writer.Append],
// AppendBatch copies the records. It also blocks and fails in the same cases as Append.
//
// A batch must fit in the window, and is limited to [MaxBatchRecords] records and [MaxRecordBytes]
// in total. An empty batch causes [ErrInvalid].
func (w *Writer) AppendBatch(ctx context.Context, recs [][]byte) (first, last LSN, err error) {
	return w.appendBatch(ctx, nil, recs)
}

func (w *Writer) appendBatch(ctx context.Context, pos *Position, recs [][]byte) (first, last LSN, err error) {
	if len(recs) == 0 {
		return 0, 0, invalid("append batch", w.name, "the batch is empty")
	}
	return w.appendOrWait(ctx, "append batch", pos, nil, recs)
}

func (w *Writer) appendOrWait(
	ctx context.Context, op string, pos *Position, rec []byte, recs [][]byte,
) (first, last LSN, err error) {
	f, l, err := w.append(pos, rec, recs)
	for quota := (pacer{w.client.config.Timeout}); err == errNoSpace || err == errPaused; {
		if err == errNoSpace {
			f, l, err = w.waitAndAppend(ctx, op, pos, rec, recs)
		} else if w.waitForQuota(ctx, &quota) {
			f, l, err = w.append(pos, rec, recs)
		} else {
			return 0, 0, w.overloaded(op)
		}
	}
	if err != nil {
		return 0, 0, w.refused(op, err)
	}
	return LSN(f), LSN(l), nil
}

// errNoSpace means that the window is full, or that other appends are already waiting for space.
var errNoSpace = protocol.ErrWindowFull

// append is the hot path. It runs one step of the state machine under the lock, and sends after
// unlocking. An immediate send takes one encoding and one system call for all nodes. A queued
// record is sent later, usually by the goroutine that receives the next ack.
func (w *Writer) append(pos *Position, rec []byte, recs [][]byte) (first, last protocol.LSN, err error) {
	var out transport.Outbox
	w.mu.Lock()
	first, last, err = w.appendLocked(&out, pos, rec, recs, 0)
	if err == errNoSpace && w.machine.Full() {
		w.windowFull.Store(true)
	}
	w.mu.Unlock()
	w.client.transport.Send(&out)
	return first, last, err
}

// appendLocked appends the batch recs, or the single record rec if recs is nil. The "since"
// argument is zero on the first attempt. For a caller at the front of the wait queue, it is the
// time at which the caller began to wait. A nil pos repeats the last position.
func (w *Writer) appendLocked(
	out *transport.Outbox, pos *Position, rec []byte, recs [][]byte, since protocol.Time,
) (first, last protocol.LSN, err error) {
	switch {
	case w.err != nil:
		return 0, 0, w.err
	case w.closing:
		return 0, 0, closedError("append", w.name)
	case w.noAppends:
		return 0, 0, invalid("append", w.name, "the writer was opened with NoAppends")
	case since == 0 && w.paused(): // a queued append has waited already
		return 0, 0, errPaused
	case w.reopening || w.machine.Unconfirmed() || (since == 0 && !w.space.empty()):
		return 0, 0, errNoSpace
	}
	now := w.client.now()
	switch {
	case pos != nil:
		first, last, err = w.machine.AppendAt(now, protocol.Position(*pos), rec, recs)
	case recs == nil:
		first, err = w.machine.Append(now, rec)
		last = first
	default:
		first, last, err = w.machine.AppendBatch(now, recs)
	}
	if err != nil {
		return 0, 0, err
	}
	stamp := stamp{assigned: now}
	if since != 0 {
		stamp.queued = now - since
	}
	w.stamps.add(w.machine.Committed(), first, last, stamp)
	w.tracer.begin(w.id, w.machine.Epoch(), first, last, now, stamp.queued)
	w.client.counters.appended[w.mode].Add(uint64(last - first + 1))
	w.unsentBytes += len(rec)
	for _, rec := range recs {
		w.unsentBytes += len(rec)
	}
	w.sendOrDefer(now, out)
	return first, last, nil
}

// refused returns the error for an append that assigned no LSN.
func (w *Writer) refused(op string, err error) error {
	var e *Error
	if errors.As(err, &e) {
		out := *e
		// This record was definitely not written, even if earlier records have an unknown outcome.
		out.Op, out.Unknown, out.From, out.To = op, false, 0, 0
		return &out
	}
	return wrap(op, w.name, err)
}

// advance applies the effects of a state machine step. It publishes the watermark, wakes waiters,
// and adds pending messages to the outbox. Callers hold mu.
func (w *Writer) advance(now protocol.Time, out *transport.Outbox) {
	if w.err != nil {
		return
	}
	if c := uint64(w.machine.Committed()); c > w.committed.Load() {
		w.countCommit(now, protocol.LSN(w.committed.Load()), protocol.LSN(c))
		w.tracer.commit(protocol.LSN(c), now)
		if pos := w.machine.CommittedPosition(); pos != 0 {
			// Publish the position first. Otherwise Sync could return before CommittedPosition
			// reflects the synced record.
			w.position.Store(uint64(pos))
		}
		w.committed.Store(c)
		w.windowFull.Store(false)
		w.syncs.release(LSN(c))
		w.space.wakeFirst()
		w.callbacks.notify()
	}
	if err := w.machine.Err(); err != nil && w.fatal(err) {
		w.fail(err)
		return
	}
	if w.nextExpiry <= now {
		w.expireWaiters(now)
	}
	if w.needsMending() && !w.mending.running {
		w.mending.running = w.client.transport.Go(w.mend)
	}
	w.refreshOptions(now)
	if w.closing {
		w.drain()
	}
	w.sendOrDefer(now, out)
}

// fail ends the writer after a fatal error, and reports its uncommitted LSNs as unknown. Callers
// hold mu.
func (w *Writer) fail(err error) {
	kind, _, retryable := kindOf(err)
	e := &Error{Kind: kind, Op: "write", Log: w.name, Epoch: Epoch(w.machine.Epoch()), Retryable: retryable, Err: err}
	if next := w.machine.Next(); next-1 > w.machine.Committed() {
		e.From, e.To, e.Unknown = LSN(w.machine.Committed()+1), LSN(next-1), true
	}
	w.client.log.Warn("btrlog: writer ended", "log", w.name, "epoch", uint64(w.machine.Epoch()), "error", err)
	w.end(e)
}

// end records e as the final error, wakes all waiters and releases the writer's resources. Callers
// hold mu.
func (w *Writer) end(e *Error) {
	if w.err != nil {
		return
	}
	w.err = e
	w.windowFull.Store(false) // so that TryAppend reports e
	w.client.countEnd(e)
	w.stamps = stamps{}
	w.syncs.fail()
	w.space.fail()
	w.endpoint.Unregister()
	w.cancel()
	close(w.done)
}

func (w *Writer) clientClosed() {
	w.mu.Lock()
	defer w.mu.Unlock()
	e := &Error{Kind: ErrClosed, Op: "write", Log: w.name, Epoch: Epoch(w.machine.Epoch()), Err: errClientClosed}
	if next := w.machine.Next(); next-1 > w.machine.Committed() {
		e.From, e.To, e.Unknown = LSN(w.machine.Committed()+1), LSN(next-1), true
	}
	w.end(e)
}

var errClientClosed = errors.New("the client was closed")

// Committed returns the highest LSN that the writer knows to be committed. The value never
// decreases. A call costs one atomic load.
func (w *Writer) Committed() LSN { return LSN(w.committed.Load()) }

// Done returns a channel that is closed when the writer ends. [Writer.Err] then returns the reason.
//
// Only the nodes' replies can tell a writer that it was fenced. An idle writer therefore does not
// notice until it next sends a record, a watermark or a [Writer.Heartbeat].
func (w *Writer) Done() <-chan struct{} { return w.done }

// Err returns the reason why the writer ended, or nil if it is still open. If Error.Unknown is set,
// the LSNs from Error.From to Error.To were still in flight when the writer ended. The next open
// decides whether those records are in the log.
func (w *Writer) Err() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err == nil {
		return nil
	}
	return w.err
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
	const op = "trim"
	if err := w.ended(op); err != nil {
		return err
	}
	if before > w.Committed()+1 {
		return &Error{
			Kind: ErrInvalid,
			Op:   op,
			Log:  w.name,
			Err:  fmt.Errorf("cannot trim below LSN %d: the log is committed up to %d", before, w.Committed()),
		}
	}
	ctx, done := w.client.callContext(ctx)
	defer done()
	w.mu.Lock()
	positions := w.metadata.Options.Positions
	w.mu.Unlock()
	if !positions {
		err := w.client.recordTrim(ctx, w.name, w.id, protocol.LSN(before), protocol.Mark{}, w)
		return w.client.finish(op, w.name, err)
	}
	r, err := w.reader.get(ctx, w)
	if err == nil {
		err = r.trim(ctx, op, protocol.LSN(before), w)
	}
	return w.client.finish(op, w.name, err)
}

// ended returns the error for an operation on a writer that has ended or is closing, or else nil.
// The operation has no effect, whatever became of the writer's last records.
func (w *Writer) ended(op string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.err != nil:
		out := *w.err
		out.Op, out.From, out.To, out.Unknown, out.Retryable = op, 0, 0, false, false
		return &out
	case w.closing, w.client.closed():
		return closedError(op, w.name)
	}
	return nil
}

// owns reports whether the log's last user is this writer. Its own reopen may be under way.
func (w *Writer) owns(last meta.User) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return last.Epoch <= w.owner.Epoch || last.Nonce == w.nonce
}
