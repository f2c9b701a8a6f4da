package write

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/takeover"
)

// A writer that cannot commit finds out why, and helps itself if it can. One goroutine at a time
// reads the log's metadata and then acts on it:
//
//	the metadata shows                      the writer
//	another user, or a deletion             ends (P10)
//	a discard in progress                   gives way for a moment; see yield.go
//	maintenance since the writer's epoch    reopens the log where it now is (P16)
//	no change, and too few nodes reply      reopens on other nodes, if its profile says so

// longestLook bounds the interval at which a stalled writer reads its log's metadata. The interval
// grows, so that thousands of writers do not flood the object store during an outage.
const longestLook = 16 * time.Second

// mending is the state of a writer's self-help. The writer's mu guards it.
type mending struct {
	running bool // the goroutine is at work
	due     bool // the metadata must be read again
	// unfinished means that a move has failed which the writer began by itself, or which the object
	// store has held up. No caller need repeat that move, so the goroutine must.
	unfinished bool
	// blind means that the metadata has been unreadable for Config.Timeout since the nodes refused
	// the writer. The writer then takes their word that it has lost the log.
	blind     bool
	lookAt    protocol.Time // the earliest time for the next read because of a stall
	lookEvery time.Duration
	// cancelLook ends a read of the metadata that began before the nodes refused the writer. Such a
	// read cannot confirm the refusal, and may hang on a connection that has died.
	cancelLook func()
	// tokenUntil is the time up to which heartbeats vouch for an unfinished reopen.
	tokenUntil protocol.Time
}

// noteStall asks for a read of the metadata if commits have stalled. Callers hold mu.
func (w *Writer) noteStall(now protocol.Time) {
	late := now
	for _, p := range w.peers { // the reads of all their clients would add to a crowd
		late = min(late, now-p.Grace()/2)
	}
	switch m := &w.mending; {
	case !w.machine.Stalled(late):
		m.lookAt, m.lookEvery = 0, 0
	case now >= m.lookAt && !w.reopening:
		m.lookEvery = min(max(2*m.lookEvery, time.Second), longestLook)
		m.due, m.lookAt = true, now+protocol.Time(m.lookEvery)
	}
}

// fatal reports whether an error of the state machine ends the writer now. Callers hold mu.
func (w *Writer) fatal(err error) bool {
	if w.reopening && errors.Is(err, protocol.ErrQuorumLost) {
		return false // the reopen is about to establish a new quorum
	}
	return !w.machine.Unconfirmed() || w.mending.blind
}

// needsMending reports whether the goroutine has work. Callers hold mu.
func (w *Writer) needsMending() bool {
	if w.mending.cancelLook != nil && w.machine.Unconfirmed() {
		w.mending.cancelLook()
	}
	w.mending.due = w.machine.NeedsRecordCheck() || w.mending.due
	return w.mending.due || w.mending.unfinished || w.machine.Unconfirmed() || w.machine.Displaced()
}

// mend retries until the writer can go on or has ended. An outage of the object store must not end
// a writer that can still commit.
func (w *Writer) mend() {
	readAt := time.Now()
	var yield yielding
	for try := 1; w.ctx.Err() == nil; try++ {
		began := time.Now()
		rec, refused, err := w.look()
		read := err == nil
		if read && yield.wait(w.ctx, rec, time.Since(began)) {
			continue
		}
		if read {
			err = w.act(rec, refused)
		}
		if read || !refused { // time before the refusals does not count: the writer may have been cut off
			readAt = time.Now()
		}
		w.mu.Lock()
		w.mending.due = w.mending.due || !read
		w.mending.blind = time.Since(readAt) >= w.client.Config.Timeout
		w.mending.running = w.needsMending()
		again := w.mending.running
		w.advanceAndUnlock()
		if !again || w.ctx.Err() != nil {
			return
		}
		if err != nil && (read || !errors.Is(err, context.Canceled)) {
			w.client.Log.Repeat(slog.LevelWarn, w.name, "btrlog: the writer cannot check or reopen its log; "+
				"it keeps trying", "log", w.name, "error", err)
			_ = retry.Sleep(w.ctx, time.Duration(min(try, 20))*100*time.Millisecond) // the loop checks ctx
		}
	}
}

// look reads the metadata, and reports whether the nodes had refused the writer before the read.
func (w *Writer) look() (rec *meta.LogRecord, refused bool, err error) {
	ctx, cancel := context.WithTimeout(w.ctx, w.client.Config.Timeout)
	defer cancel()
	w.mu.Lock()
	w.mending.due = false
	if refused = w.machine.Unconfirmed(); !refused {
		w.mending.cancelLook = cancel
	}
	w.mu.Unlock()
	rec, err = w.readRecord(ctx)
	w.mu.Lock()
	if w.mending.cancelLook = nil; err != nil && !errors.Is(err, context.Canceled) {
		w.progress.err = err
	}
	w.mu.Unlock()
	return rec, refused, err
}

// act does what the metadata calls for. The arguments are the results of look.
func (w *Writer) act(rec *meta.LogRecord, refused bool) error {
	ctx, cancel := context.WithTimeout(w.ctx, w.client.Config.Timeout)
	defer cancel()
	w.mu.Lock()
	w.mending.blind = false
	w.recordSeen(rec, false)
	reopens := w.machine.Displaced() || w.mending.unfinished
	stuck := w.machine.Stalled(w.client.Now()) || errors.Is(w.machine.Err(), protocol.ErrQuorumLost)
	owns := rec.Owner() == w.owner && rec.State == meta.Live && !w.reopening
	epoch := w.machine.Epoch()
	w.advanceAndUnlock()

	var to takeover.Target
	var rescues bool
	if reopens || stuck && owns && !w.maintenance {
		to, rescues = w.opens.Rescue(ctx, rec)
	}
	if reopens || rescues {
		return w.moveByItself(epoch, to)
	}
	w.mu.Lock()
	w.recordSeen(rec, refused)
	w.advanceAndUnlock()
	return nil
}

// moveTimeout is the least time that the writer allows for a move that it begins by itself. A move
// copies all unarchived records, and starting over would only prolong it.
const moveTimeout = 30 * time.Second

// moveByItself reopens the log, unless the writer has left the given epoch meanwhile.
func (w *Writer) moveByItself(from protocol.Epoch, to takeover.Target) error {
	w.reopen <- struct{}{}
	defer func() { <-w.reopen }()
	w.mu.Lock()
	rec := w.metadata
	moot := w.err != nil || w.machine.Epoch() != from && !w.machine.Displaced()
	w.mu.Unlock()
	if moot {
		return nil
	}
	ctx, cancel := timelimit.Transfer(w.ctx, max(w.client.Config.Timeout, moveTimeout))
	defer cancel()
	w.client.Transport.Go(func() { w.watchTarget(ctx, cancel, &rec, to) })
	err := w.move(ctx, "move", to)
	w.mu.Lock()
	if err != nil {
		// An epoch whose acquisition has an unknown outcome leaves the old one usable.
		w.mending.unfinished = w.reopening
	} else {
		w.client.Log.Info("btrlog: the writer reopened its log", "log", w.name, "epoch", uint64(w.machine.Epoch()),
			"nodes", w.machine.Ensemble().Names())
	}
	w.advanceAndUnlock()
	return err
}

// watchTarget gives up a move whose new nodes no longer form a write quorum. The nodes of a zone
// often fail one after the other, and appends would otherwise wait until the move's deadline.
func (w *Writer) watchTarget(ctx context.Context, giveUp func(), rec *meta.LogRecord, to takeover.Target) {
	for misses := 0; retry.Sleep(ctx, time.Second) == nil; {
		var e *failure.Error
		if err := w.opens.Reachable(ctx, "move", rec, to); !errors.As(err, &e) || len(e.Missing) == 0 {
			misses = 0
		} else if misses++; misses == 2 { // one miss may be a node that is busy with the copies
			giveUp()
		}
	}
}

// mendSoon has the goroutine read the metadata and finish any reopen. Callers hold mu.
func (w *Writer) mendSoon() {
	w.mending.due, w.mending.unfinished = true, w.reopening
	if !w.mending.running {
		w.mending.running = w.client.Transport.Go(w.mend)
	}
}

// displaced reads the metadata and reports whether only maintenance stands in the writer's way.
func (w *Writer) displaced(ctx context.Context) (bool, error) {
	rec, err := w.readRecord(ctx)
	w.mu.Lock()
	defer w.mu.Unlock()
	if err != nil {
		w.mendSoon()
		return false, err
	}
	w.recordSeen(rec, false)
	return w.err == nil && w.machine.Displaced(), nil
}

// errNoRecord means that the store has neither the log's metadata nor a tombstone, so the state of
// the log is unknown.
var errNoRecord = errors.New("the object store has neither the log's record nor a record of its deletion: was the " +
	"bucket emptied?")

// readRecord reads the log's metadata. For a deleted log, only State is set.
func (w *Writer) readRecord(ctx context.Context) (*meta.LogRecord, error) {
	log, err := w.client.Catalog.Load(ctx, w.name)
	if errors.Is(err, meta.ErrNotFound) || err == nil && log.Record.ID != w.id {
		log, err = w.client.Catalog.LoadByID(ctx, w.id)
	}
	switch {
	case errors.Is(err, meta.ErrDeleted):
		return &meta.LogRecord{State: meta.Deleted}, nil
	case errors.Is(err, meta.ErrNotFound):
		return nil, errNoRecord
	}
	return &log.Record, err
}

// recordSeen passes the metadata to the state machine. A record that shows no change confirms the
// nodes' refusals, so it counts only if the flag "confirms" says that it was read after them.
// Callers hold mu.
func (w *Writer) recordSeen(rec *meta.LogRecord, confirms bool) {
	user := rec.LastUser()
	if w.nonce != "" && user.Nonce == w.nonce {
		// The writer's own request for an epoch was applied, although no reply has said so.
		_ = w.tokenTakenLocked(meta.Owner{ID: w.id, Epoch: user.Epoch, Nonce: user.Nonce}) // Err reports it
		w.mending.unfinished = true
	}
	if rec.Owner() == w.owner && rec.Revision > w.metadata.Revision {
		w.metadata = *rec // an install changes the ensemble within an epoch
	}
	deleted, newer := rec.State == meta.Deleted, rec.Epoch > w.owner.Epoch
	if w.err != nil || !deleted && !newer && !confirms {
		return
	}
	if !meta.IsMirror(w.kind) {
		w.moved = rec.Role.ReadOnly()
	}
	w.machine.RecordSeen(rec.Epoch, user.Epoch, deleted)
	if newer && w.machine.Displaced() {
		w.owner, w.metadata = rec.Owner(), *rec
	}
}
