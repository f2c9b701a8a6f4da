package own

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog"
)

const (
	// A Log sends beatsPerTakeover heartbeats within Config.TakeoverAfter, and at least one in each
	// slowestBeat.
	beatsPerTakeover = 20
	slowestBeat      = 50 * time.Millisecond
	// closeTimeout limits the orderly end of a writer. The next open mends what that leaves undone.
	closeTimeout = 2 * time.Second
)

// Log is a log that this program owns, until its Writer ends. It is safe for concurrent use.
type Log struct {
	*btrlog.Writer

	client  *btrlog.Client
	serving atomic.Bool           // the replay is complete, so Config.Healthy counts
	gaveUp  atomic.Pointer[error] // why Commit has closed the Writer
	set     *Set                  // not nil if this is its control log
}

// Client returns a client of the cluster in which the log was taken over, which acts as the
// program's kind. Use it for the log's objects. Owning this log does not keep a replaced owner from
// opening others, so logs that must have the same owner belong in a [Set].
func (l *Log) Client() *btrlog.Client { return l.client }

func newLog(client *btrlog.Client, w *btrlog.Writer, cfg *Config) *Log {
	l := &Log{Writer: w, client: client}
	go l.beat(min(slowestBeat, cfg.TakeoverAfter/beatsPerTakeover), cfg.Healthy)
	return l
}

func (l *Log) beat(every time.Duration, healthy func() bool) {
	ticker := time.NewTicker(every)
	defer ticker.Stop()
	for {
		select {
		case <-l.Done():
			return
		case <-ticker.C:
		}
		if healthy == nil || !l.serving.Load() || healthy() {
			l.Heartbeat()
		}
	}
}

// Commit appends a record, and waits until it is committed. Cancelling ctx ends only the wait for
// room in the window. The wait for the commit lasts at most [btrlog.Config.Timeout].
//
// If Commit fails after the record has got its LSN, only the next takeover can tell whether the log
// has it. Commit then ends the Log, so that nothing is built on a state that may lack the record.
func (l *Log) Commit(ctx context.Context, record []byte) (btrlog.LSN, error) {
	lsn, err := l.Append(ctx, record)
	if err != nil {
		return 0, err
	}
	if err := l.Sync(context.WithoutCancel(ctx), lsn); err != nil {
		l.giveUp(ctx, err)
		return 0, err
	}
	return lsn, nil
}

func (l *Log) giveUp(ctx context.Context, cause error) {
	// The cause is stored first, or whoever wakes at the writer's end would see only ErrClosed.
	l.gaveUp.CompareAndSwap(nil, &cause)
	l.release(ctx)
}

// Err returns why the Log has ended, or nil while the program owns it.
func (l *Log) Err() error {
	if cause := l.gaveUp.Load(); cause != nil {
		return *cause
	}
	return l.Writer.Err()
}

// Serve calls serve with a context that also ends when the Log does. When serve returns, it closes
// the Log without waiting long, so serve must sync the records that count. If serve fails after the
// Log has ended, Serve returns [Log.Err], which is the true cause.
func (l *Log) Serve(ctx context.Context, serve func(context.Context) error) error {
	defer l.release(ctx)
	owned, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-l.Done():
			cancel()
		case <-owned.Done():
		}
	}()
	if err := serve(owned); err != nil {
		return cmp.Or(l.Err(), err)
	}
	return nil
}

func (l *Log) release(ctx context.Context) {
	brief, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	if l.set != nil {
		_ = l.set.Close(brief) // see closeTimeout
		return
	}
	_ = l.Close(brief) // see closeTimeout
}

// Trimmer is a [btrlog.Writer], or the result of [ByID] or [WithoutWriter].
type Trimmer interface {
	Trim(ctx context.Context, before btrlog.LSN) error
}

// ByID trims a log whoever its writer is. It suits records that no later writer can need. It never
// trims another log of the same name. With an id of zero, it is [WithoutWriter].
func ByID(client *btrlog.Client, name string, id btrlog.LogID) Trimmer {
	return unowned{client: client, name: name, id: id}
}

// WithoutWriter is like [ByID], for the log that has the name when a trim begins.
func WithoutWriter(client *btrlog.Client, log string) Trimmer {
	return unowned{client: client, name: log}
}

type unowned struct {
	client *btrlog.Client
	name   string
	id     btrlog.LogID // zero until the name is resolved
}

func (l unowned) Trim(ctx context.Context, before btrlog.LSN) error {
	l, err := l.resolve(ctx)
	if err != nil {
		return err
	}
	return l.client.TrimLog(ctx, btrlog.LogInfo{Name: l.name, ID: l.id}, before, btrlog.Terms{})
}

func (l unowned) resolve(ctx context.Context) (unowned, error) {
	if l.id != 0 {
		return l, nil
	}
	log, err := l.client.OpenReader(ctx, l.name)
	if err == nil {
		l.id = log.ID()
	}
	return l, err
}

// Trim removes the records below an LSN as far as the log's holds allow. It returns the LSN below
// which it has trimmed, or zero if it has trimmed nothing. A hold is no error.
//
// If the log must begin at certain records, pass a function that returns the last such LSN that is
// not above its argument, or zero. With nil, the log may begin anywhere.
//
// If a checkpoint in the log replaces the records, first wait for it with [btrlog.Writer.Archive].
// Otherwise the loss of all nodes could take the checkpoint, and leave nothing to begin from.
func Trim(ctx context.Context, w Trimmer, before btrlog.LSN, boundary func(btrlog.LSN) btrlog.LSN) (btrlog.LSN, error) {
	for {
		if boundary != nil {
			before = boundary(before)
		}
		if before <= 1 {
			return 0, nil
		}

		if named, ok := w.(unowned); ok { // each attempt must mean the same log
			var err error
			if w, err = named.resolve(ctx); err != nil {
				return 0, err
			}
		}

		err := w.Trim(ctx, before)
		if err == nil {
			return before, nil
		}

		// A hold may move back before the next attempt. The LSN falls each time, so the loop ends.
		var held *btrlog.Error
		if !errors.As(err, &held) || !errors.Is(held.Kind, btrlog.ErrHeld) || held.From >= before {
			return 0, err
		}
		before = held.From
	}
}
