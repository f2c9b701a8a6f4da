package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bench/load"
)

// Target adapts the BtrLog client to load.Target.
type Target struct {
	config btrlog.Config
	c      *btrlog.Client
	o      btrlog.LogOptions
	prefix string
	batch  int

	mu   sync.Mutex
	logs []*openLog

	flooded map[int][]*btrlog.Writer // by their window; see Flood
}

// Kind is the name under which Connect is registered with load.ServeClient.
const Kind = "btrlog"

// openLog is a writer and its appends in flight. They are kept in a ring that is indexed by LSN and
// as large as the window.
type openLog struct {
	w *btrlog.Writer
	// appending keeps the appends in the order of their LSNs. The commit's callback never takes it,
	// because an append can lose its processor for milliseconds while it sends.
	appending sync.Mutex

	mu      sync.Mutex
	waiting []load.Completion
	next    btrlog.LSN // lowest LSN not yet reported as complete
	last    btrlog.LSN // includes the append that is under way
	err     error
}

// window is the default append window of LogOptions.
const window = 1024

// Connect creates a Target from the arguments that Cluster.Client passes to the client process.
func Connect(ctx context.Context, words []string) (load.Target, error) {
	var credentials btrlog.Credentials
	if len(words) == 8 {
		credentials.Dir = words[7]
	} else if len(words) != 7 {
		return nil, fmt.Errorf("%d words; they are store, prefix, nodes, quorum, durability, window, batch, "+
			"and optionally credentials", len(words))
	}
	n, err1 := strconv.Atoi(words[2])
	q, err2 := strconv.Atoi(words[3])
	w, err3 := strconv.Atoi(words[5])
	b, err4 := strconv.Atoi(words[6])
	if err := errors.Join(err1, err2, err3, err4); err != nil {
		return nil, err
	}
	if w == 0 {
		w = window
	}
	config := btrlog.Config{StoreURL: words[0], Opener: "bench", Timeout: time.Minute,
		Credentials: credentials,
		Logger:      slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))}
	c, err := btrlog.Connect(ctx, config)
	if err != nil {
		return nil, err
	}
	return &Target{
		config:  config,
		flooded: map[int][]*btrlog.Writer{},
		c:       c,
		prefix:  words[1],
		batch:   max(1, b),
		o:       btrlog.LogOptions{Replicas: n, WriteQuorum: q, Durability: btrlog.Durability(words[4]), Window: w},
	}, nil
}

// openers is how many logs are opened at a time.
const openers = 16

func (t *Target) Open(ctx context.Context, logs int) error {
	first := len(t.logs)
	if logs <= first {
		return nil
	}
	made, errs := make([]*openLog, logs-first), make([]error, logs-first)
	var wg sync.WaitGroup
	next := make(chan int)
	for range min(openers, len(made)) {
		wg.Go(func() {
			for i := range next {
				made[i], errs[i] = t.open(ctx, first+i)
			}
		})
	}
	for i := range made {
		next <- i
	}
	close(next)
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	t.mu.Lock()
	t.logs = append(t.logs, made...)
	t.mu.Unlock()
	return nil
}

func (t *Target) openWriter(ctx context.Context, name string, o btrlog.LogOptions) (*btrlog.Writer, error) {
	if _, err := t.c.Create(ctx, name, o); err != nil && !errors.Is(err, btrlog.ErrExists) {
		return nil, err
	}
	return t.c.OpenWriter(ctx, name, btrlog.WriterOptions{})
}

func (t *Target) open(ctx context.Context, i int) (*openLog, error) {
	w, err := t.openWriter(ctx, fmt.Sprintf("%s%d", t.prefix, i), t.o)
	if err != nil {
		return nil, err
	}
	l := &openLog{w: w, waiting: make([]load.Completion, t.o.Window)}
	l.restart()
	w.OnCommit(func(lsn btrlog.LSN) { l.done(lsn, nil) })
	go func() { // ends with the client
		<-w.Done()
		l.lost(w.Err())
	}()
	return l, nil
}

func (t *Target) Append(log int, record []byte, c load.Completion) error {
	l := t.logs[log]
	l.appending.Lock()
	defer l.appending.Unlock()
	if err := l.expect(btrlog.LSN(t.batch), c); err != nil {
		return err
	}
	err := t.appendTo(l.w, record)
	if err == nil || !l.withdraw(btrlog.LSN(t.batch)) {
		return nil
	}
	if errors.Is(err, btrlog.ErrWindowFull) || errors.Is(err, btrlog.ErrOverloaded) {
		return load.ErrRefused
	}
	return err
}

// expect notes the completion of the next records. It precedes their append, because they may
// commit before that returns.
func (l *openLog) expect(records btrlog.LSN, c load.Completion) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.err != nil {
		return l.err
	}
	n := btrlog.LSN(len(l.waiting))
	if l.last+records >= l.next+n { // the ring is full until the commit callback runs
		return load.ErrRefused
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
func (t *Target) appendTo(w *btrlog.Writer, record []byte) error {
	if t.batch == 1 {
		_, err := w.TryAppend(record)
		return err
	}
	batch := make([][]byte, t.batch)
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

func (t *Target) Closed(ctx context.Context, count int, record []byte) ([]time.Duration, error) {
	l := t.logs[0]
	took, err := load.ClosedLoop(count, func() error {
		lsn, err := l.w.Append(ctx, record)
		if err != nil {
			return err
		}
		return l.w.Sync(ctx, lsn)
	})
	l.restart()
	return took, err
}

func (t *Target) Close() error { return t.c.Close() }
