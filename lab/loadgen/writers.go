package loadgen

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/parallel"
)

// Writers is the Target for BtrLog. Its user closes the writers.
type Writers struct {
	// OpenLog returns the writer of the log with a number. Calls may overlap.
	OpenLog func(ctx context.Context, log int) (*btrlog.Writer, error)
	// Batch, if above 1, is how many copies of its record each Append adds as one batch.
	Batch int

	logs []*openLog
}

// openLog is a writer and its appends in flight. They are kept in a ring that is indexed by LSN and
// as large as the window.
type openLog struct {
	w *btrlog.Writer
	// appending keeps the appends in the order of their LSNs. The commit's callback never takes it,
	// because an append can lose its processor for milliseconds while it sends.
	appending sync.Mutex

	mu      sync.Mutex
	waiting []Completion
	next    btrlog.LSN // lowest LSN not yet reported as complete
	last    btrlog.LSN // includes the append that is under way
	err     error
}

// Openers is how many logs are opened at a time.
const Openers = 16

// Open implements Target.
func (t *Writers) Open(ctx context.Context, logs int) error {
	first := len(t.logs)
	made := make([]*openLog, max(logs-first, 0))
	err := parallel.Each(ctx, Openers, parallel.Indexes(made), func(ctx context.Context, i int) (err error) {
		made[i], err = t.open(ctx, first+i)
		return err
	})
	if err == nil {
		t.logs = append(t.logs, made...)
	}
	return err
}

// Writer returns the writer of a log that is open.
func (t *Writers) Writer(log int) *btrlog.Writer { return t.logs[log].w }

func (t *Writers) open(ctx context.Context, i int) (*openLog, error) {
	w, err := t.OpenLog(ctx, i)
	if err != nil {
		return nil, err
	}
	l := &openLog{w: w, waiting: make([]Completion, w.Info().Window)}
	l.restart()
	w.OnCommit(func(lsn btrlog.LSN) { l.done(lsn, nil) })
	go func() { // ends with the writer
		<-w.Done()
		l.lost(w.Err())
	}()
	return l, nil
}

// Append implements Target.
func (t *Writers) Append(log int, record []byte, c Completion) error {
	l := t.logs[log]
	l.appending.Lock()
	defer l.appending.Unlock()
	records := btrlog.LSN(max(t.Batch, 1))
	if err := l.expect(records, c); err != nil {
		return err
	}
	err := t.appendTo(l.w, record)
	if err == nil || !l.withdraw(records) {
		return nil
	}
	if errors.Is(err, btrlog.ErrWindowFull) || errors.Is(err, btrlog.ErrOverloaded) {
		return ErrRefused
	}
	return err
}

// expect notes the completion of the next records. It precedes their append, because they may
// commit before that returns.
func (l *openLog) expect(records btrlog.LSN, c Completion) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.err != nil {
		return l.err
	}
	n := btrlog.LSN(len(l.waiting))
	if l.last+records >= l.next+n { // the ring is full until the commit callback runs
		return ErrRefused
	}
	l.last += records
	l.waiting[l.last%n] = c
	return nil
}

// withdraw undoes expect. It reports false if the writer's end has completed the append already.
func (l *openLog) withdraw(records btrlog.LSN) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.next > l.last {
		return false
	}
	l.waiting[l.last%btrlog.LSN(len(l.waiting))] = nil
	l.last -= records
	return true
}

// restart follows appends that have bypassed the ring. None may be in flight.
func (l *openLog) restart() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.last = l.w.Committed()
	l.next = l.last + 1
}

// appendTo appends one record, or a batch of copies. The window must have space for the batch.
func (t *Writers) appendTo(w *btrlog.Writer, record []byte) error {
	if t.Batch <= 1 {
		_, err := w.TryAppend(record)
		return err
	}
	batch := make([][]byte, t.Batch)
	for i := range batch {
		batch[i] = record
	}
	_, _, err := w.AppendBatch(context.Background(), batch)
	return err
}

// done completes the appends up to lsn.
func (l *openLog) done(lsn btrlog.LSN, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := btrlog.LSN(len(l.waiting))
	for ; l.next <= min(lsn, l.last); l.next++ {
		c := l.waiting[l.next%n]
		l.waiting[l.next%n] = nil
		if c != nil { // only the last record of a batch has one
			c.Done(err)
		}
	}
}

func (l *openLog) lost(err error) {
	l.mu.Lock()
	if err == nil {
		err = btrlog.ErrClosed
	}
	l.err = err
	last := l.last
	l.mu.Unlock()
	l.done(last, err)
}

// Closed implements Target.
func (t *Writers) Closed(ctx context.Context, count int, record []byte) ([]time.Duration, error) {
	l := t.logs[0]
	took, err := ClosedLoop(count, func() error { return Commit(ctx, l.w, record) })
	l.restart()
	return took, err
}

// Commit appends a record, and waits until it is committed.
func Commit(ctx context.Context, w *btrlog.Writer, record []byte) error {
	lsn, err := w.Append(ctx, record)
	if err != nil {
		return err
	}
	return w.Sync(ctx, lsn)
}
