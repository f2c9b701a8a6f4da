//go:build linux

package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/lab/drills/torture/history"
)

// command is one line of a worker's input. The worker prints a reply when it is done.
type command struct {
	ID   uint64   `json:"id"`
	Do   string   `json:"do"`
	Log  string   `json:"log,omitempty"`
	Logs []string `json:"logs,omitempty"`
	// Nodes lists the nodes of a log to create. From and To are the old and the new node of a
	// replacement.
	Nodes    []string       `json:"nodes,omitempty"`
	From     string         `json:"from,omitempty"`
	To       string         `json:"to,omitempty"`
	Survive  btrlog.Profile `json:"survive,omitempty"`
	On       bool           `json:"on,omitempty"`
	LimitSec float64        `json:"limit_s,omitempty"` // how long it may take
}

type answer struct {
	ID  uint64 `json:"id"`
	Err string `json:"err,omitempty"`
}

// worker is the process on a client host. It executes commands through the public API and records
// its operations in a history file.
type worker struct {
	name   string
	number uint64 // of this process, among all workers of the run
	client *btrlog.Client
	rec    *history.Recorder
	count  atomic.Uint64
	bulk   atomic.Bool

	mu      sync.Mutex
	writers map[string]*writing
	readers map[string]*reading
	out     sync.Mutex
}

func runWorker(args []string) error {
	fs := flag.NewFlagSet("torture worker", flag.ContinueOnError)
	w := &worker{writers: make(map[string]*writing), readers: make(map[string]*reading)}
	var cfg btrlog.Config
	fs.StringVar(&w.name, "name", "", "name of the client host")
	fs.Uint64Var(&w.number, "number", 0, "number of this process among all workers")
	path := fs.String("history", "", "history file to create")
	nodes := fs.String("nodes", "", "addresses of nodes")
	fs.StringVar(&cfg.StoreURL, "store", "", "URL of the store, instead of nodes")
	fs.StringVar(&cfg.Credentials.Dir, "credentials", "", "credentials directory")
	if err := fs.Parse(args); err != nil {
		return err
	}
	if *nodes != "" {
		cfg.Nodes = strings.Split(*nodes, ",")
	}
	cfg.Opener, cfg.Zone = w.name, zoneOf(w.name)
	cfg.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelInfo}))
	var err error
	if w.rec, err = history.Create(*path); err != nil {
		return err
	}
	// A worker can be started while the network is at its worst.
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	for {
		if w.client, err = btrlog.Connect(ctx, cfg); err == nil {
			break
		}
		fmt.Fprintln(os.Stderr, "connect:", err)
		if ctx.Err() != nil || errors.Is(err, btrlog.ErrInvalid) {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(50 * time.Millisecond): // between two tries
		}
	}
	w.reply(0, nil)
	in := bufio.NewScanner(os.Stdin)
	in.Buffer(nil, 1<<20)
	for in.Scan() {
		var c command
		if err := json.Unmarshal(in.Bytes(), &c); err != nil {
			return fmt.Errorf("command %q: %w", in.Text(), err)
		}
		switch c.Do {
		case "write", "yield", "read": // at once, and in the order in which they come
			w.reply(c.ID, w.do(c))
		default:
			go func() { w.reply(c.ID, w.do(c)) }()
		}
	}
	return w.rec.Err()
}

func (w *worker) reply(id uint64, err error) {
	a := answer{ID: id}
	if err != nil {
		a.Err = err.Error()
	}
	line, _ := json.Marshal(a) // a number and a text
	w.out.Lock()
	defer w.out.Unlock()
	_, _ = os.Stdout.Write(append(line, '\n')) // fails only if the parent is gone, which kills this process too
}

func (w *worker) do(c command) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Duration(c.LimitSec*float64(time.Second)))
	defer cancel()
	switch c.Do {
	case "create":
		return retry(ctx, func() error {
			_, err := w.client.Create(ctx, c.Log, btrlog.LogOptions{
				Survive: c.Survive, Nodes: c.Nodes, SegmentBytes: 1 << 20, FlushAge: 10 * time.Second})
			if errors.Is(err, btrlog.ErrExists) {
				return nil // an earlier attempt created it
			}
			return err
		})
	case "write":
		w.startWriting(c.Log)
	case "yield": // to the next writer, which is on another host
		w.yield(c.Log)
	case "read":
		w.startReading(c.Log)
	case "end":
		return w.end(ctx, c.Log)
	case "commit":
		return w.writing(c.Log).commits(ctx)
	case "bulk":
		w.bulk.Store(c.On)
	case "replace":
		return w.replace(ctx, c.Logs, c.From, c.To)
	case "settle":
		return w.settle(ctx, c.Log)
	case "verify":
		return w.verify(ctx, c.Log)
	case "shared":
		return w.checkShared()
	case "check":
		return w.rec.Err()
	default:
		return fmt.Errorf("unknown command %q", c.Do)
	}
	return nil
}

var errNothingShared = errors.New("no packet carried messages of several logs, so the run did not test that")

func (w *worker) checkShared() error {
	for _, f := range w.client.Metrics() {
		if f.Desc.Name == "btrlog_client_shared_sends_total" && f.Samples[0].Value > 0 {
			return nil
		}
	}
	return errNothingShared
}

// retry retries f after retryable errors until ctx ends.
func retry(ctx context.Context, f func() error) error {
	for {
		err := f()
		var e *btrlog.Error
		if err == nil || ctx.Err() != nil || !errors.As(err, &e) || errors.Is(err, btrlog.ErrInvalid) ||
			errors.Is(err, btrlog.ErrNotFound) {
			return err
		}
		fmt.Fprintln(os.Stderr, "again:", err)
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			return err
		}
	}
}

// end stops the workload of a log on this host. If the log has an open writer, end drains it.
func (w *worker) end(ctx context.Context, log string) error {
	w.mu.Lock()
	r, wr := w.readers[log], w.writers[log]
	delete(w.readers, log)
	w.mu.Unlock()
	if wr != nil {
		if err := wr.end(ctx); err != nil {
			return err
		}
	}
	if r != nil {
		r.cancel()
		r.wg.Wait()
	}
	return nil
}

// replace replaces a node in the given logs, or adopts its new disk if the old and the new name are
// the same. It uses this host's open writer if there is one, and a temporary writer otherwise.
func (w *worker) replace(ctx context.Context, logs []string, from, to string) error {
	var wg sync.WaitGroup
	errs := make([]error, len(logs))
	slots := make(chan struct{}, 4)
	for i, log := range logs {
		wg.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			errs[i] = retry(ctx, func() error { return w.replaceOne(ctx, log, from, to) })
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

func (w *worker) replaceOne(ctx context.Context, log, from, to string) error {
	info, err := w.client.Info(ctx, log)
	if err != nil {
		return err
	}
	due := false
	for _, n := range info.Nodes {
		due = due || n.Name == from && (from != to || n.Replaced)
	}
	if !due || from != to && slices.ContainsFunc(info.Nodes, func(n btrlog.NodeInfo) bool { return n.Name == to }) {
		return nil
	}
	err = w.swap(ctx, log, map[string]string{from: to})
	if errors.Is(err, btrlog.ErrInvalid) {
		// The writer or the healer may have moved the log meanwhile.
		if now, failed := w.client.Info(ctx, log); failed == nil && !slices.Equal(now.Nodes, info.Nodes) {
			return w.replaceOne(ctx, log, from, to)
		}
	}
	return err
}

func (w *worker) swap(ctx context.Context, log string, swap map[string]string) error {
	// If the workload is about to open the log, wait for its writer. A second open would fence that
	// writer permanently.
	open := w.writing(log).wait(ctx)
	try, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if open != nil {
		return open.Reopen(try, btrlog.ReopenOptions{Replace: swap})
	}
	writer, _, err := w.open(try, log, btrlog.WriterOptions{Replace: swap})
	if err != nil {
		return err
	}
	return writer.Close(try)
}

// open opens a log, and returns the ID of that operation in the history.
func (w *worker) open(ctx context.Context, log string, o btrlog.WriterOptions) (*btrlog.Writer, uint64, error) {
	e := history.Event{Op: history.Open, Log: log}
	e.ID = w.rec.Call(e)
	writer, err := w.client.OpenWriter(ctx, log, o)
	if err != nil {
		e.Out, e.Err = history.Failed, err.Error()
	} else {
		info := writer.Info()
		e.Out, e.LSN, e.Epoch = history.OK, uint64(info.Recovered), uint64(info.Epoch)
	}
	w.rec.Return(e)
	return writer, e.ID, err
}

// settle opens the log again to resolve its undecided appends.
func (w *worker) settle(ctx context.Context, log string) error {
	return retry(ctx, func() error {
		writer, _, err := w.open(ctx, log, btrlog.WriterOptions{})
		if err != nil {
			return err
		}
		return writer.Close(ctx)
	})
}

// verify scans the whole log with a new reader. A failed scan is repeated under another name.
func (w *worker) verify(ctx context.Context, log string) error {
	return retry(ctx, func() error {
		name := fmt.Sprintf("%s.%d", w.name, w.number)
		r, err := w.client.OpenReader(ctx, log)
		if err != nil {
			return err
		}
		tail, err := r.Tail(ctx)
		if err != nil {
			return err
		}
		info, err := w.client.Info(ctx, log)
		if err != nil {
			return err
		}
		events := make([]history.Event, 0, tail)
		if tail > 0 {
			for rec, err := range r.Scan(ctx, info.TrimBefore, tail) {
				if err != nil {
					if !errors.Is(err, btrlog.ErrUnavailable) && !errors.Is(err, btrlog.ErrOverloaded) ||
						ctx.Err() != nil {
						w.rec.Return(history.Event{
							Op:     history.Final,
							Log:    log,
							LSN:    uint64(tail),
							Out:    history.Failed,
							Err:    err.Error(),
							Reader: name,
						})
					}
					return err
				}
				number, bad := checkRecord(rec.Data)
				events = append(events, history.Event{
					Op:     history.Final,
					Log:    log,
					LSN:    uint64(rec.LSN),
					Val:    number,
					Bad:    bad,
					Reader: name,
				})
			}
		}
		for _, e := range events {
			w.rec.Return(e)
		}
		w.rec.Return(history.Event{Op: history.Final, Log: log, LSN: uint64(tail), Out: history.OK, Reader: name})
		return nil
	})
}
