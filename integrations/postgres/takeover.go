package postgres

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/own"
)

var errSlotFreed = errors.New("the replication slot is available again")

// ownership describes a log to package own. The caller checks the log itself, by its catalog.
func ownership(reader *btrlog.Reader) own.Config {
	return own.Config{
		Log:           reader.Name(),
		Mark:          btrlog.Mark{Kind: Kind},
		Declares:      btrlog.Declaration{Objects: true},
		Reader:        reader,
		TakeoverAfter: DefaultTakeoverAfter,
		Writer:        btrlog.WriterOptions{WindowBytes: windowBytes},
	}
}

// standBy waits until the log's writer has missed several heartbeats.
func (r *Receiver) standBy(ctx context.Context) error {
	if r.reader == nil {
		s, err := OpenSnapshot(ctx, r.client, r.config.Log)
		if err != nil {
			return err
		}
		// Only those who write WAL check this. A restore must still get what is left of such a log.
		if err := own.CheckRetention(s.info); err != nil {
			return fmt.Errorf("%w; then start this receiver again, because commits may be waiting for it", err)
		}
		// Otherwise a receiver that stands by would learn of a missing right only when it is
		// needed.
		if err := r.client.CheckRights(ctx, r.config.Log, btrlog.RightAppend); err != nil {
			return err
		}
		if err := r.rehearse(ctx, s.Identity()); err != nil {
			return err
		}
		r.reader, r.identity = s.reader, s.Identity()
	}
	first := true
	_, err := own.AwaitSilence(ctx, r.reader, suspectAfter, func(time.Duration) bool {
		if first {
			first = false
			clear(r.refused) // By the next takeover, those hosts may have been repaired.
			r.update(func(s *ReceiverStats) { s.State, s.Problem = StandingBy, "" })
			r.logger.Info("standing by until the log's writer is silent")
		}
		return true
	})
	return err
}

// rehearse checks the login and the server's identity at startup. Otherwise a standby receiver
// would reveal a wrong configuration only when it is needed.
func (r *Receiver) rehearse(ctx context.Context, id Identity) error {
	r.setState(Connecting)
	c, err := r.findPrimary(ctx)
	if err != nil {
		return err
	}
	defer c.close()
	if err = c.belongsTo(ctx, id); isRefusal(err) {
		r.refuse(c.host, err)
	}
	return err
}

func (c *conn) belongsTo(ctx context.Context, id Identity) error {
	server, err := c.identify(ctx)
	if err != nil {
		return err
	}
	return id.Admits(server.Identity)
}

// takeOver opens the log, unless its writer turns out to be alive.
func (r *Receiver) takeOver(ctx context.Context, c *conn) error {
	if err := c.belongsTo(ctx, r.identity); err != nil {
		return err
	}
	if r.suspect[c.host.address] {
		if err := r.judgeAgain(ctx, c); err != nil {
			return err
		}
	}
	judge := r.newJudge(ctx, c.host)
	defer judge.close()
	fencing := false
	cfg := ownership(r.reader)
	cfg.TakeoverAfter = r.config.TakeoverAfter
	cfg.Judge = judge.need
	cfg.Healthy = func() bool { return r.resuming.Load() || r.responded.Swap(false) }
	cfg.Permit = func() error {
		fencing = true
		r.backoff.confirmed = judge.slot.confirmed
		return nil
	}
	log, err := own.Acquire(ctx, r.client, cfg)
	if err != nil {
		if fencing && errors.Is(err, btrlog.ErrUnavailable) { // Even a failed open may have fenced the log.
			r.backoff.begin(time.Now(), afterFailedOpen, err)
		}
		return err
	}
	r.update(func(s *ReceiverStats) { s.Takeovers++ })
	r.logger.Info("took over the log", "epoch", log.Info().Epoch)
	r.owned = &appender{Snapshot: Snapshot{client: r.client}, writer: log.Writer}
	r.owned.waiting = func(err error) { r.problem("", "commits are waiting for the log's nodes", err) }
	return nil
}

// judgeAgain returns the refusal of a server that was refused before, without opening the log. A
// receiver that refuses its server is silent, so two of them would otherwise fence each other until
// an operator acts.
func (r *Receiver) judgeAgain(ctx context.Context, c *conn) error {
	s, err := OpenSnapshot(ctx, r.client, r.config.Log)
	if err != nil {
		return err
	}
	server, err := c.identify(ctx)
	if err != nil {
		return err
	}
	again := resumption{Receiver: r, log: &appender{Snapshot: *s}, conn: c, server: server}
	if _, err = again.plan(ctx); !isRefusal(err) {
		return err
	}
	if next := again.refusal(ctx); !maps.Equal(next.Refused, s.end.Refused) || next.MovedTo != s.end.MovedTo {
		return nil // The log must remember this timeline, or the move.
	}
	return err
}

// slotJudge decides by the server's slot how long the log's writer must be silent.
type slotJudge struct {
	*Receiver
	control  *conn     // nil if the slot cannot be inspected
	earliest time.Time // of a takeover
	slot     slotUse   // at the latest look
}

func (r *Receiver) newJudge(ctx context.Context, h host) *slotJudge {
	j := &slotJudge{Receiver: r, earliest: time.Now()}
	// The writer is also silent while the server is down. Give it the chance to reconnect.
	if r.searched > tickEvery {
		j.earliest = j.earliest.Add(suspectAfter)
	}
	control, err := h.connect(ctx, modeControl, toolName)
	if err != nil {
		r.warn("cannot inspect the slot, so takeovers are slow; run 'btrlog pg doctor'", "error", err)
		return j
	}
	j.control = control
	return j
}

func (j *slotJudge) close() {
	if j.control != nil {
		j.control.close()
	}
}

// need implements own.Config.Judge. A writer that still holds the slot may only be slow, so it gets
// more time. During a backoff, no silence is enough.
func (j *slotJudge) need(ctx context.Context, silence time.Duration) (_ time.Duration, err error) {
	if silence < suspectAfter {
		return 0, btrlog.ErrWriterActive
	}
	required := j.config.TakeoverAfter
	if j.control != nil {
		j.slot, err = j.control.slotUse(ctx, j.config.Slot)
		if err != nil && j.control.IsClosed() {
			return 0, err
		}
		if err == nil && j.slot.pid == "" {
			required = suspectAfter
		}
	}
	notYet := silence + j.config.TakeoverAfter
	switch {
	case silence < required:
		return required, nil
	case time.Now().Before(j.earliest):
		return notYet, nil
	case j.backoff.holds(time.Now(), j.slot):
		j.problem("", "backing off", j.backoff.reason)
		return notYet, nil
	}
	return required, nil
}

// freeSlot disconnects the previous receiver. The server would otherwise wait for it until
// wal_sender_timeout, which defaults to a minute.
func (r *Receiver) freeSlot(ctx context.Context, h host) error {
	control, err := h.connect(ctx, modeControl, toolName)
	if err != nil {
		return err
	}
	defer control.close()
	slot, err := control.slotUse(ctx, r.config.Slot)
	pid := slot.pid
	if err != nil || pid == "" {
		return err
	}
	// Find the process first, and only then prove that this receiver owns the log. In the other
	// order, a receiver that stalled between the two steps would disconnect its successor.
	if err := r.owned.commitCatalog(ctx, r.owned.end.catalog); err != nil {
		return err
	}
	r.warn("disconnecting the previous user of the slot", "slot", r.config.Slot, "pid", pid)
	return control.evict(ctx, r.config.Slot, pid)
}

// evict returns once a process has released a slot.
func (c *conn) evict(ctx context.Context, slot, pid string) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	// One signal is not enough if the process blocks while it sends its last error message.
	for {
		if held, err := c.terminateSlotUser(ctx, slot, pid); err != nil || !held {
			return err
		}
		if retry.Sleep(ctx, retryAfter/4) != nil {
			return fmt.Errorf("server process %s did not exit: %w", pid, ctx.Err())
		}
	}
}

// lose gives up a log whose writer has ended.
func (r *Receiver) lose(reason error) {
	r.logger.Warn("this receiver no longer owns the log", "reason", reason)
	if r.failing.Swap(false) && errors.Is(reason, btrlog.ErrFenced) {
		r.backoff.confirmed = max(r.backoff.confirmed, LSN(r.flushed.Load()))
		r.backoff.begin(time.Now(), afterReplacement, errReplaced)
	}
	r.release()
}

// release gives up the log.
func (r *Receiver) release() {
	if r.owned != nil {
		closeWriter(r.owned.writer)
		r.owned = nil
	}
}

func closeWriter(w *btrlog.Writer) {
	ctx, cancel := context.WithTimeout(context.Background(), maxPause)
	defer cancel()
	_ = w.Close(ctx) // The server still has all WAL that is not committed.
}

// everyTick calls f immediately, and periodically after that. The returned function stops the calls
// and waits for the last one.
func everyTick(f func()) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		for f(); retry.Sleep(ctx, tickEvery) == nil; {
			f()
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}
