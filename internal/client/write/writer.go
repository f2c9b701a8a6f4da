// Package write appends to a log that package open has taken over. It drives protocol.Writer, wakes
// the callers that wait, and reopens the log when its nodes change.
package write

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/client/encrypt"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/client/read"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/takeover"
)

// Writer is the inner form of btrlog.Writer.
type Writer struct {
	client   *conn.Conn
	opens    *takeover.Client
	name     string
	id       protocol.LogID
	endpoint *transport.Endpoint
	ErrFull  error // TryAppend's ErrWindowFull, preallocated so that overload creates no garbage

	noAppends   bool               // see WriterOptions.NoAppends
	kind        string             // see meta.ProgramMark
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

	reopen chan struct{} // its one slot is held during a reopen
	orders orderTaker

	mu          sync.Mutex
	machine     *protocol.Writer
	metadata    meta.LogRecord
	owner       meta.Owner // the log's owner as last seen: this writer, or maintenance since
	nonce       string     // set while a request for a new epoch has an unknown outcome
	result      *protocol.OpenResult
	times       takeover.Times                        // stage durations of the latest open
	firstEpoch  protocol.Epoch                        // see takeover.Result
	peers       []*transport.Peer                     // in the order of the ensemble
	statuses    [protocol.MaxEnsemble]protocol.Status // the last reply of each peer
	pauses      [protocol.MaxEnsemble]protocol.Time   // until when each peer has asked for a pause
	quorum      int                                   // the write quorum among peers
	deferred    bool                                  // the transport will call Flush
	unsentBytes int                                   // appended since the last send
	sends       []protocol.Send
	push        protocol.Watermark // scratch
	armed       protocol.Time      // when the transport will call Tick
	err         *failure.Error     // why the writer ended; never changes once set
	moved       error              // names the log's new home, if the writer has seen one
	closing     bool
	wide        bool           // see worthWidening
	drained     chan struct{}  // closed when a closing writer is settled
	closed      bool           // a Close call has finished
	closeErr    *failure.Error // the result of the first Close
	sealed      bool
	reopening   bool // Reopen has acquired an epoch but not yet activated it
	burst       burst
	commits     commits
	group       group
	joining     joining
	progress    progress
	mending     mending
	account     account
	optionsAt   protocol.Time // when the log's options were read; see refreshOptions
	waiters     waiterPool
	syncs       waitHeap
	space       waitQueue
	nextExpiry  protocol.Time // earliest time limit of a waiter
	patience    patience

	callbacks callbacks
	reader    ownReader

	mode   conn.Mode
	stamps stamps
	tracer tracer
}

// Info is the state of a writer.
type Info struct {
	Log             string
	Opened          protocol.OpenResult // of the latest open
	Times           takeover.Times
	Next, Committed protocol.LSN
	Durability      meta.Durability
	Lost            []meta.LostRange // declared by this writer's open
}

// Info implements btrlog.Writer.Info.
func (w *Writer) Info() Info {
	w.mu.Lock()
	defer w.mu.Unlock()
	lost := slices.DeleteFunc(slices.Clone(w.metadata.Lost), func(l meta.LostRange) bool {
		return l.Epoch != w.result.Config.Epoch && l.Epoch != w.firstEpoch
	})
	return Info{Log: w.name, Opened: *w.result, Times: w.times, Next: w.machine.Next(),
		Committed: w.machine.Committed(), Durability: w.metadata.Options.Durability, Lost: lost}
}

// Append implements btrlog.Writer.Append.
func (w *Writer) Append(ctx context.Context, rec []byte) (protocol.LSN, error) {
	_, last, err := w.appendOrWait(ctx, "append", nil, rec, nil)
	return last, err
}

// TryAppend implements btrlog.Writer.TryAppend.
func (w *Writer) TryAppend(rec []byte) (protocol.LSN, error) {
	_, last, err := w.try("append", nil, rec, nil)
	return last, err
}

// TryAppendBatch implements btrlog.Writer.TryAppendBatch, and with a position TryAppendBatchAt.
func (w *Writer) TryAppendBatch(pos *protocol.Position, recs [][]byte) (first, last protocol.LSN, err error) {
	if len(recs) == 0 {
		return 0, 0, failure.Invalid("append batch", w.name, "the batch is empty")
	}
	return w.try("append batch", pos, nil, recs)
}

func (w *Writer) try(op string, pos *protocol.Position, rec []byte, recs [][]byte) (_, _ protocol.LSN, _ error) {
	if w.windowFull.Load() && !w.paused() {
		return 0, 0, w.ErrFull
	}
	first, last, err := w.append(pos, rec, recs, tries)
	switch {
	case err == errNoSpace:
		return 0, 0, w.ErrFull
	case err == errPaused:
		return 0, 0, w.overloaded(op)
	case err != nil:
		return 0, 0, w.refused(op, err)
	}
	return first, last, nil
}

// AppendBatch implements btrlog.Writer.AppendBatch.
func (w *Writer) AppendBatch(ctx context.Context, recs [][]byte) (first, last protocol.LSN, err error) {
	return w.appendBatch(ctx, nil, recs)
}

func (w *Writer) appendBatch(ctx context.Context, pos *protocol.Position, recs [][]byte) (first, last protocol.LSN,
	err error) {
	if len(recs) == 0 {
		return 0, 0, failure.Invalid("append batch", w.name, "the batch is empty")
	}
	return w.appendOrWait(ctx, "append batch", pos, nil, recs)
}

func (w *Writer) appendOrWait(
	ctx context.Context, op string, pos *protocol.Position, rec []byte, recs [][]byte,
) (first, last protocol.LSN, err error) {
	f, l, err := w.append(pos, rec, recs, mayWait)
	for quota := (conn.Pacer{Left: w.client.Config.Timeout}); err == errNoSpace || err == errPaused; {
		if err == errNoSpace {
			f, l, err = w.waitAndAppend(ctx, op, pos, rec, recs)
		} else if w.waitForQuota(ctx, &quota) {
			f, l, err = w.append(pos, rec, recs, mayWait)
		} else {
			return 0, 0, w.overloaded(op)
		}
	}
	if err != nil {
		return 0, 0, w.refused(op, err)
	}
	return f, l, nil
}

// errNoSpace means that the window is full, or that other appends are already waiting for space.
var errNoSpace = protocol.ErrWindowFull

// append is the hot path. It runs one step of the state machine under the lock, and sends after
// unlocking. An immediate send takes one encoding and one system call for all nodes. A queued
// record is sent later, usually by the goroutine that receives the next ack.
func (w *Writer) append(
	pos *protocol.Position, rec []byte, recs [][]byte, by caller,
) (first, last protocol.LSN, err error) {
	var out transport.Outbox
	w.mu.Lock()
	first, last, err = w.appendLocked(&out, pos, rec, recs, 0, by)
	if err == errNoSpace {
		if now, mustSend := w.burst.pause(w.machine, w.client.Now); mustSend {
			w.sendOrDefer(now, &out)
		}
		if w.machine.Full() {
			w.windowFull.Store(true)
		}
	}
	w.mu.Unlock()
	w.client.Transport.Send(&out)
	return first, last, err
}

// appendLocked appends the batch recs, or the single record rec if recs is nil. The "since"
// argument is zero on the first attempt. For an append at the front of the wait queue, it is the
// time at which its caller began to wait. A nil pos repeats the last position.
func (w *Writer) appendLocked(
	out *transport.Outbox, pos *protocol.Position, rec []byte, recs [][]byte, since protocol.Time, by caller,
) (first, last protocol.LSN, err error) {
	switch {
	case w.err != nil:
		return 0, 0, w.err
	case w.closing:
		return 0, 0, failure.Closed("append", w.name)
	case w.noAppends:
		return 0, 0, failure.Invalid("append", w.name, "the writer was opened with NoAppends")
	case since == 0 && w.paused(): // a queued append has waited already
		return 0, 0, errPaused
	case w.progress.fenced || w.machine.Unconfirmed() || (since == 0 && !w.space.empty()):
		return 0, 0, errNoSpace
	}
	size, records := sizeOf(rec, recs), max(1, len(recs))
	appended := &w.client.Counters.Appended[w.mode]
	now := w.joining.at
	joins := since == 0 && w.joining.admits(records, size, w.machine)
	if !joins {
		w.joining.end(appended)
		if size <= protocol.MaxRecordBytes && !w.account.hasRoom(size, by) {
			return 0, 0, errNoSpace
		}
		now = w.client.Now()
		if w.account.granted > 0 && w.account.turn > size && w.wide {
			w.machine.Gather(now, turnBlock)
		} else if w.account.turn == 0 {
			w.group.gather(now, w.machine)
		}
	}

	if first, last, err = assign(w.machine, now, pos, rec, recs); err != nil {
		return 0, 0, err
	}
	stamp := stamp{assigned: now}
	if since != 0 {
		stamp.queued = now - since
	}
	w.stamps.add(w.machine.Committed(), first, last, stamp)
	w.tracer.begin(w.id, w.machine.Epoch(), first, last, now, stamp.queued)
	w.unsentBytes += size
	// A burst delays commits, so it is only for records that nobody waits for (FL7). A function of
	// OnCommit waits for all of them.
	inBurst := w.burst.note(now) && w.callbacks.fns == nil
	if joins {
		w.joining.add(records, size)
		return first, last, nil
	}

	appended.Add(uint64(records))
	inTurn := w.account.spend(size)
	inGroup := w.group.goesOn(now)
	// The rest of a turn is held back like a burst, so that the turn leaves in few messages (FL8).
	// This follows assign and precedes the send: the append that ends a burst or a turn releases
	// the held records, and leaves with them.
	w.machine.SetBurst(now, inBurst || inTurn || inGroup)
	w.account.settle()
	w.sendOrDefer(now, out)
	if !inGroup { // a group must see the time pass
		w.joining.begin(now, size, &w.account)
	}
	return first, last, nil
}

// assign hands an append to the state machine.
func assign(
	machine *protocol.Writer, now protocol.Time, pos *protocol.Position, rec []byte, recs [][]byte,
) (first, last protocol.LSN, err error) {
	switch {
	case pos != nil:
		return machine.AppendAt(now, *pos, rec, recs)
	case recs != nil:
		return machine.AppendBatch(now, recs)
	}
	first, err = machine.Append(now, rec)
	return first, first, err
}

// refused returns the error for an append that assigned no LSN.
func (w *Writer) refused(op string, err error) error {
	var e *failure.Error
	if errors.As(err, &e) {
		out := *e
		// This record was definitely not written, even if earlier records have an unknown outcome.
		out.Op, out.Unknown, out.From, out.To = op, false, 0, 0
		return &out
	}
	return failure.Wrap(op, w.name, err)
}

// advance applies the effects of a state machine step. It publishes the watermark, wakes waiters,
// and adds pending messages to the outbox. Callers hold mu.
func (w *Writer) advance(now protocol.Time, out *transport.Outbox) {
	if w.err != nil {
		return
	}
	w.joining.end(&w.client.Counters.Appended[w.mode])
	if c := uint64(w.machine.Committed()); c > w.committed.Load() {
		w.countCommit(now, protocol.LSN(w.committed.Load()), protocol.LSN(c))
		w.account.pace(now, protocol.LSN(c))
		w.tracer.commit(protocol.LSN(c), now)
		if pos := w.machine.CommittedPosition(); pos != 0 {
			// Publish the position first. Otherwise Sync could return before CommittedPosition
			// reflects the synced record.
			w.position.Store(uint64(pos))
		}
		w.commits.note(w.Committed(), now)
		w.committed.Store(c)
		w.windowFull.Store(false)
		w.syncs.release(protocol.LSN(c), &w.group)
		w.space.wakeFirst()
		w.callbacks.notify()
		w.patience.note(now)
	}
	if err := w.machine.Err(); err != nil && w.fatal(err) {
		w.fail(err)
		return
	}
	if w.nextExpiry <= now {
		w.expireWaiters(now)
	}
	w.account.noteOutage(now)
	w.account.settle()
	w.account.noteWaits(now)
	w.account.shareMemory()
	if w.needsMending() && !w.mending.running {
		w.mending.running = w.client.Transport.Go(w.mend)
	}
	w.refreshOptions(now)
	if w.closing {
		w.drain()
	}
	w.machine.TellFollowers(now)
	w.sendOrDefer(now, out)
}

// fail ends the writer after a fatal error, and reports its uncommitted LSNs as unknown. Callers
// hold mu.
func (w *Writer) fail(err error) {
	kind, _, retryable := failure.KindOf(err)
	if w.mending.blind && kind == failure.ErrFenced && w.machine.Unconfirmed() {
		err = fmt.Errorf("%w; a move of the log may be the cause, but the object store %s cannot be read (%v); "+
			"open the log again when it can", err, w.client.Store, w.progress.err)
	}
	if w.moved != nil && errors.Is(kind, failure.ErrFenced) {
		err = fmt.Errorf("%w; %w", err, w.moved)
	}
	e := &failure.Error{Kind: kind, Op: "write", Log: w.name, Epoch: w.machine.Epoch(),
		Retryable: retryable, Err: err}
	if next := w.machine.Next(); next-1 > w.machine.Committed() {
		e.From, e.To, e.Unknown = w.machine.Committed()+1, next-1, true
	}
	w.client.Log.Warn("btrlog: writer ended", "log", w.name, "epoch", uint64(w.machine.Epoch()), "error", err)
	w.end(e)
}

// end records e as the final error, wakes all waiters and releases the writer's resources. Callers
// hold mu.
func (w *Writer) end(e *failure.Error) {
	if w.err != nil {
		return
	}
	w.err = e
	w.joining.end(&w.client.Counters.Appended[w.mode])
	w.windowFull.Store(false) // so that TryAppend reports e
	w.client.CountEnd(e)
	w.stamps = stamps{}
	w.syncs.fail()
	w.space.fail()
	w.account.close()
	w.endpoint.Unregister()
	w.cancel()
	close(w.done)
}

func (w *Writer) clientClosed() {
	w.mu.Lock()
	defer w.mu.Unlock()
	e := &failure.Error{Kind: failure.ErrClosed, Op: "write", Log: w.name, Epoch: w.machine.Epoch(),
		Err: conn.ErrClientClosed}
	if next := w.machine.Next(); next-1 > w.machine.Committed() {
		e.From, e.To, e.Unknown = w.machine.Committed()+1, next-1, true
	}
	if e.Unknown && w.err == nil {
		w.client.Log.Warn("btrlog: the client was closed before its writer; the next open decides the last records",
			"log", w.name, "undecided_records", uint64(e.To-e.From+1), "from", uint64(e.From), "to", uint64(e.To))
	}
	w.end(e)
}

// Committed implements btrlog.Writer.Committed.
func (w *Writer) Committed() protocol.LSN { return protocol.LSN(w.committed.Load()) }

// Done implements btrlog.Writer.Done.
func (w *Writer) Done() <-chan struct{} { return w.done }

// Err implements btrlog.Writer.Err.
func (w *Writer) Err() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err == nil {
		return nil
	}
	return w.err
}

// Trim implements btrlog.Writer.Trim.
func (w *Writer) Trim(ctx context.Context, before protocol.LSN) error {
	const op = "trim"
	if err := w.ended(op); err != nil {
		return err
	}
	if before > w.Committed()+1 {
		return &failure.Error{
			Kind: failure.ErrInvalid,
			Op:   op,
			Log:  w.name,
			Err:  fmt.Errorf("cannot trim below LSN %d: the log is committed up to %d", before, w.Committed()),
		}
	}
	ctx, done := w.client.CallContext(ctx)
	defer done()
	w.mu.Lock()
	positions := w.metadata.Options.Positions
	w.mu.Unlock()
	if !positions {
		err := read.RecordTrim(ctx, w.client, w.id, before, protocol.Mark{}, w.trimmer())
		return w.client.Finish(op, w.name, err)
	}
	r, err := w.reader.get(ctx, w)
	if err == nil {
		err = r.Trim(ctx, op, before, w.trimmer())
	}
	return w.client.Finish(op, w.name, err)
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
	case w.closing, w.client.Closed():
		return failure.Closed(op, w.name)
	}
	return nil
}

// Owns reports whether the log's last user is this writer. Its own reopen may be under way.
func (w *Writer) Owns(last meta.User) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return last.Epoch <= w.owner.Epoch || last.Nonce == w.nonce
}

// TrimRefused implements read.Owner.
func (w *Writer) TrimRefused() {
	w.mu.Lock()
	w.mending.due = true // the writer reads the metadata, and ends
	w.advanceAndUnlock()
}

func (w *Writer) trimmer() read.Trimmer {
	return read.Trimmer{Destruction: meta.Destruction{Name: w.name, Kind: w.kind}, Writer: w}
}
