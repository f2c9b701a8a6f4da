// Command client is the client process of the benchmark "release". It imports only the public API,
// so that it compiles against the last release too. Its argument is a node's address or the URL of
// the store. It answers each line of JSON on its standard input with one of its own.
package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"io"
	"iter"
	"log"
	"log/slog"
	random "math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog"
)

// block asks for some work. By default, that is appends for the given time, which go as fast as
// they may if InFlight sets no limit. The other tasks are these:
//
//	append          appends so many Records, and times only all of them together
//	archive         waits until the archive has the records up to To, or all
//	scan            reads the newest Records again and again, for the given time
//	followed        is like the default, beside so many followers as Callers says
//	pipeline        appends from so many Callers, which wait for no commit
//	commit          lets each of the Callers append a batch of Records and wait for it, repeatedly
//	crash           floods the log, abandons it, and times the takeover, which repairs Records
//	restart         times a new client until it has taken the log over and read its first record
//
// These read the Records that end at To, with a new client:
//
//	scan forward    in one scan
//	scan archive    the same from the archive alone
//	scan backward   in one backward scan
//	read backwards  one at a time, for the given time at most
//	read at random  one at a time, from anywhere up to To
type block struct {
	Task                       string
	Log                        string
	Options                    btrlog.LogOptions // apply to the first block of a log
	Sizes                      []int
	InFlight, Records, Callers int
	To                         btrlog.LSN
	Length                     time.Duration
}

type outcome struct {
	Records   int
	Took, P50 time.Duration // P50 is the median time between two appends or reads
}

// patience bounds the wait for followers.
const patience = 2 * time.Minute

var noise = make([]byte, 1<<20)

func (b *block) record(i int) []byte { return noise[:b.Sizes[i%len(b.Sizes)]] }

func main() {
	_, _ = rand.Read(noise) // never fails
	s := server{writers: map[string]*btrlog.Writer{}}
	s.config.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	if strings.Contains(os.Args[1], "://") {
		s.config.StoreURL = os.Args[1]
	} else {
		s.config.Nodes = os.Args[1:2]
	}
	if err := s.serve(context.Background()); err != nil {
		log.Fatal(err)
	}
}

type server struct {
	config    btrlog.Config
	client    *btrlog.Client
	writers   map[string]*btrlog.Writer
	followers []*btrlog.Client
}

func (s *server) serve(ctx context.Context) (err error) {
	if s.client, err = btrlog.Connect(ctx, s.config); err != nil {
		return err
	}
	in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		b := block{Log: "log"}
		if err := in.Decode(&b); err == io.EOF {
			return s.client.Close()
		} else if err != nil {
			return err
		}
		o, err := s.do(ctx, &b)
		if err == nil {
			err = out.Encode(o)
		}
		if err != nil {
			return err
		}
	}
}

func (s *server) do(ctx context.Context, b *block) (o outcome, err error) {
	w := s.writers[b.Log]
	if w == nil {
		if _, err := s.client.Create(ctx, b.Log, b.Options); err != nil {
			return o, err
		}
		if w, err = s.client.OpenWriter(ctx, b.Log, btrlog.WriterOptions{}); err != nil {
			return o, err
		}
		s.writers[b.Log] = w
	}
	switch b.Task {
	case "":
		return b.run(ctx, w)
	case "append":
		return b.append(ctx, w)
	case "archive":
		return o, w.Archive(ctx, cmp.Or(b.To, w.Committed()))
	case "scan":
		return b.scan(ctx, s.client, w.Committed())
	case "followed":
		return s.followed(ctx, b, w)
	case "pipeline", "commit":
		return b.crowd(ctx, w)
	}

	began := time.Now()
	c, err := btrlog.Connect(ctx, s.config)
	if err != nil {
		return o, err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	switch b.Task {
	case "crash":
		return b.crash(ctx, c, s.client)
	case "restart":
		return b.restart(ctx, c, began)
	}
	return b.read(ctx, c)
}

var gaps []time.Duration // kept, so that only the first block touches new memory

// step counts one operation of a block that began at the given time.
func (o *outcome) step(began time.Time) {
	took := time.Since(began)
	gaps = append(gaps[:o.Records], took-o.Took)
	o.Took = took
	o.Records++
}

func medianGap() time.Duration {
	slices.Sort(gaps)
	return gaps[len(gaps)/2]
}

func (b *block) run(ctx context.Context, w *btrlog.Writer) (o outcome, err error) {
	var last btrlog.LSN
	for began := time.Now(); o.Took < b.Length; o.step(began) {
		if last, err = w.Append(ctx, b.record(int(last))); err != nil {
			return o, err
		}
		if b.InFlight > 0 && o.Records+1 >= b.InFlight {
			if err := w.Sync(ctx, last+1-btrlog.LSN(b.InFlight)); err != nil {
				return o, err
			}
		}
	}
	ending := time.Now()
	err = w.Sync(ctx, last)
	o.Took += time.Since(ending)
	o.P50 = medianGap()
	return o, err
}

func (b *block) append(ctx context.Context, w *btrlog.Writer) (o outcome, err error) {
	began := time.Now()
	var last btrlog.LSN
	for i := range b.Records {
		if last, err = w.Append(ctx, b.record(i)); err != nil {
			return o, err
		}
	}
	err = w.Sync(ctx, last)
	return outcome{Records: b.Records, Took: time.Since(began)}, err
}

// crowd reads no clock and shares no counter for each record, which would slow many callers more
// than one.
func (b *block) crowd(ctx context.Context, w *btrlog.Writer) (outcome, error) {
	var over atomic.Bool
	call := func(i int) (err error) {
		batch := make([][]byte, b.Records)
		var last btrlog.LSN
		for err == nil && !over.Load() {
			if b.Task == "pipeline" {
				i++
				last, err = w.Append(ctx, b.record(i))
				continue
			}
			for k := range batch {
				i++
				batch[k] = b.record(i)
			}
			if _, last, err = w.AppendBatch(ctx, batch); err == nil {
				err = w.Sync(ctx, last)
			}
		}
		return errors.Join(err, w.Sync(ctx, last))
	}

	before := w.Committed()
	began := time.Now()
	time.AfterFunc(b.Length, func() { over.Store(true) })
	errs := make([]error, b.Callers)
	var callers sync.WaitGroup
	for i := range errs {
		callers.Go(func() { errs[i] = call(i * len(b.Sizes) / b.Callers) })
	}
	callers.Wait()
	return outcome{Records: int(w.Committed() - before), Took: time.Since(began)}, errors.Join(errs...)
}

// followed gives each follower a client of its own. An empty record before the timed ones shows
// that all followers are ready, and another after them that all have got everything.
func (s *server) followed(ctx context.Context, b *block, w *btrlog.Writer) (o outcome, err error) {
	for len(s.followers) < b.Callers {
		c, err := btrlog.Connect(ctx, s.config)
		if err != nil {
			return o, err
		}
		s.followers = append(s.followers, c)
	}
	following, stop := context.WithTimeout(ctx, patience)
	defer stop()
	marks := make(chan error, b.Callers)
	from := w.Committed() + 1
	for _, c := range s.followers[:b.Callers] {
		r, err := c.OpenReader(ctx, b.Log)
		if err != nil {
			return o, err
		}
		go func() {
			for rec, err := range r.Follow(following, from) {
				if len(rec.Data) == 0 {
					marks <- err
				}
			}
		}()
	}
	mark := func() error {
		_, err := w.Append(ctx, nil)
		for i := 0; i < b.Callers && err == nil; i++ {
			err = <-marks
		}
		return err
	}

	if err := mark(); err != nil {
		return o, err
	}
	if o, err = b.run(ctx, w); err != nil {
		return o, err
	}
	return o, mark()
}

func (b *block) scan(ctx context.Context, c *btrlog.Client, last btrlog.LSN) (o outcome, _ error) {
	for began := time.Now(); o.Took < b.Length; o.Took = time.Since(began) {
		r, err := c.OpenReader(ctx, b.Log)
		if err != nil {
			return o, err
		}
		if err := o.count(r.Scan(ctx, last+1-btrlog.LSN(b.Records), last)); err != nil {
			return o, err
		}
	}
	return o, nil
}

func (o *outcome) count(records iter.Seq2[btrlog.Record, error]) error {
	for _, err := range records {
		if err != nil {
			return err
		}
		o.Records++
	}
	return nil
}

// backwardScanner is a Reader of a release after 0.6.0.
type backwardScanner interface {
	ScanBackward(ctx context.Context, from, to btrlog.LSN) iter.Seq2[btrlog.Record, error]
}

func (b *block) read(ctx context.Context, c *btrlog.Client) (o outcome, err error) {
	open := c.OpenReader
	if b.Task == "scan archive" {
		open = c.OpenArchiveReader
	}
	r, err := open(ctx, b.Log)
	if err != nil {
		return o, err
	}
	// After this, the reader has its connections and the archive's index, but not the records.
	buf, err := r.Read(ctx, 1, nil)
	if err != nil {
		return o, err
	}

	from := b.To + 1 - btrlog.LSN(b.Records)
	began := time.Now()
	switch b.Task {
	case "scan forward", "scan archive":
		err = o.count(r.Scan(ctx, from, b.To))
	case "scan backward":
		err = o.count(any(r).(backwardScanner).ScanBackward(ctx, from, b.To))
	case "read backwards":
		for ; err == nil && o.Records < b.Records && (o.Records%16 != 0 || time.Since(began) < b.Length); o.Records++ {
			buf, err = r.Read(ctx, b.To-btrlog.LSN(o.Records), buf[:0])
		}
	case "read at random":
		for ; err == nil && o.Records < b.Records; o.step(began) {
			buf, err = r.Read(ctx, 1+random.N(b.To), buf[:0])
		}
		o.P50 = medianGap()
	default:
		err = errors.New("there is no task " + b.Task)
	}
	o.Took = time.Since(began)
	return o, err
}

func (b *block) restart(ctx context.Context, c *btrlog.Client, began time.Time) (o outcome, _ error) {
	if _, err := c.OpenWriter(ctx, b.Log, btrlog.WriterOptions{}); err != nil {
		return o, err
	}
	r, err := c.OpenReader(ctx, b.Log)
	if err != nil {
		return o, err
	}
	for _, err := range r.Scan(ctx, 0, 0) {
		return outcome{Records: 1, Took: time.Since(began)}, err
	}
	return o, errors.New("the log is empty")
}

// crash closes the writer's client, which sends nothing more, at a moment when the window is full.
func (b *block) crash(ctx context.Context, victim, successor *btrlog.Client) (o outcome, _ error) {
	w, err := victim.OpenWriter(ctx, b.Log, btrlog.WriterOptions{})
	for i := 0; err == nil && i < b.Records; i++ {
		_, err = w.Append(ctx, b.record(i))
	}
	for i, began := 0, time.Now(); err == nil && time.Since(began) < b.Length; i++ {
		_, err = w.TryAppend(b.record(i))
	}
	if err != nil && !errors.Is(err, btrlog.ErrWindowFull) {
		return o, err
	}
	if err := victim.Close(); err != nil {
		return o, err
	}

	began := time.Now()
	if w, err = successor.OpenWriter(ctx, b.Log, btrlog.WriterOptions{}); err != nil {
		return o, err
	}
	o = outcome{Records: w.Info().Repaired, Took: time.Since(began)}
	return o, w.Close(ctx)
}
