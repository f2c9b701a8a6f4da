package heal

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

const (
	// workerRole is the argument that makes a process run as a worker, which writes and reads logs.
	workerRole  = "heal-worker"
	recordBytes = 8 << 10
	// jobsAtOnce is how many logs a worker fills or reads at a time.
	jobsAtOnce = 16
)

// verb is what a worker does to each log of an order.
type verb int

const (
	create     verb = iota // create the log, open it and commit Records records
	keepBusy               // keep appending, with a pause of Every
	report                 // only return the tally
	halt                   // stop appending, and wait for the append in flight
	appendOnce             // commit one record
	readBack               // compare the first Records records
	takeOver               // open the log, commit one more record, and read back
)

// job names a log. The verb says which other fields matter.
type job struct {
	Log     string
	Options btrlog.LogOptions
	Records btrlog.LSN
	Every   time.Duration
}

type order struct {
	Verb verb
	Jobs []job
}

// tally is what has happened to a log since the worker's last reply about it.
type tally struct {
	Acked                  btrlog.LSN // the highest acknowledged LSN ever
	Appends, Failed, Ended int
	// Pause is the longest wait for a commit, including failed appends and a wait that goes on.
	Pause, P99 time.Duration
	Opened     time.Duration // how long a takeover took; zero if it failed
	Read       btrlog.LSN    // records that were read back with the right bytes
	Error      string        // the first one
}

// tallies has a tally for each log's name.
type tallies map[string]tally

func (ts tallies) sum() (s tally) {
	for _, t := range ts {
		s.Acked, s.Read, s.Appends = s.Acked+t.Acked, s.Read+t.Read, s.Appends+t.Appends
		s.Failed, s.Ended = s.Failed+t.Failed, s.Ended+t.Ended
		s.Pause, s.Error = max(s.Pause, t.Pause), cmp.Or(s.Error, t.Error)
	}
	return s
}

// acked returns the jobs that read back all acknowledged records.
func (ts tallies) acked() (jobs []job) {
	for log, t := range ts {
		jobs = append(jobs, job{Log: log, Records: t.Acked})
	}
	return jobs
}

// worker controls a worker process.
type worker struct{ *load.Process }

// startWorker starts a worker on the host to which launch belongs. Nil means this host.
func startWorker(launch func(*exec.Cmd) error, store, zone string) (worker, error) {
	p, err := load.StartWith(launch, load.Self(context.Background(), workerRole, store, zone))
	return worker{p}, err
}

// do applies a verb to logs. A failure of one log is in its tally, except that create must succeed.
func (w worker) do(v verb, jobs []job) (out tallies, err error) {
	defer time.AfterFunc(patience, func() { _ = w.Cmd.Process.Kill() }).Stop()
	if err := w.Ask(order{v, jobs}, &out); err != nil {
		return nil, fmt.Errorf("a worker has ended, or did not reply within %v: %w", patience, err)
	}
	if text := out.sum().Error; v == create && text != "" {
		return nil, errors.New(text)
	}
	return out, nil
}

// record returns the bytes that belong at an LSN. They differ for each log and LSN.
func record(log string, lsn btrlog.LSN) []byte {
	data := make([]byte, recordBytes)
	_, _ = rand.NewChaCha8(sha256.Sum256(fmt.Append(nil, log, " ", lsn))).Read(data) // never fails
	return data
}

// served is a log inside a worker process.
type served struct {
	name   string
	writer *btrlog.Writer
	next   btrlog.LSN
	halted atomic.Bool
	busy   sync.WaitGroup

	mu      sync.Mutex
	tally   tally
	took    []time.Duration
	waiting time.Time // since when a commit is due; zero if none is
}

// serve runs a worker process, which carries out the orders on its standard input.
func serve(store, zone string) error {
	client, err := btrlog.Connect(context.Background(), btrlog.Config{StoreURL: store, Zone: zone,
		Logger: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))})
	if err != nil {
		return err
	}
	logs := map[string]*served{}
	return load.Answer(func(o order) (tallies, error) {
		var wg sync.WaitGroup
		slots := make(chan struct{}, jobsAtOnce)
		for _, j := range o.Jobs {
			l := cmp.Or(logs[j.Log], &served{name: j.Log})
			logs[j.Log] = l
			slots <- struct{}{}
			wg.Go(func() {
				l.note(l.do(client, o.Verb, j))
				<-slots
			})
		}
		wg.Wait()
		out := tallies{}
		for _, j := range o.Jobs {
			out[j.Log] = logs[j.Log].report()
		}
		return out, nil
	})
}

// do leaves the client's default timeout in force, except while it fills a new log.
func (l *served) do(client *btrlog.Client, v verb, j job) error {
	ctx := context.Background()
	switch v {
	case create:
		ctx, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		if _, err := client.Create(ctx, l.name, j.Options); err != nil {
			return err
		}
		if err := l.open(ctx, client); err != nil {
			return err
		}
		l.commit(ctx, j.Records)
	case keepBusy:
		l.busy.Go(func() {
			for !l.halted.Load() && l.writer.Err() == nil {
				l.commit(ctx, 1)
				time.Sleep(j.Every)
			}
		})
	case halt:
		l.halted.Store(true)
		l.busy.Wait()
	case appendOnce:
		l.commit(ctx, 1)
	case takeOver:
		began := time.Now()
		if err := l.open(ctx, client); err != nil {
			return err
		}
		l.tally.Opened = time.Since(began)
		if l.next <= j.Records {
			return fmt.Errorf("log %s was recovered through LSN %d, not %d", l.name, l.next-1, j.Records)
		}
		l.commit(ctx, 1)
		fallthrough
	case readBack:
		return l.read(ctx, client, j.Records)
	}
	return nil
}

func (l *served) open(ctx context.Context, client *btrlog.Client) error {
	w, err := client.OpenWriter(ctx, l.name, btrlog.WriterOptions{})
	if err == nil {
		l.writer, l.next = w, w.Info().Next
	}
	return err
}

// commit appends n records and waits for the last one.
func (l *served) commit(ctx context.Context, n btrlog.LSN) {
	l.mu.Lock()
	if l.waiting.IsZero() {
		l.waiting = time.Now()
	}
	l.mu.Unlock()
	var err error
	for ; n > 0 && err == nil; n-- {
		var lsn btrlog.LSN
		if lsn, err = l.writer.Append(ctx, record(l.name, l.next)); err == nil && lsn != l.next {
			err = fmt.Errorf("log %s assigned LSN %d, not %d", l.name, lsn, l.next)
		} else if err == nil {
			l.next++
		}
	}
	if err == nil {
		err = l.writer.Sync(ctx, l.next-1)
	}
	l.note(err)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.tally.Appends++; err != nil {
		l.tally.Failed++
		return
	}
	l.tally.Acked, l.took, l.waiting = l.next-1, append(l.took, time.Since(l.waiting)), time.Time{}
}

func (l *served) read(ctx context.Context, client *btrlog.Client, last btrlog.LSN) error {
	r, err := client.OpenReader(ctx, l.name)
	if err != nil {
		return err
	}
	for rec, err := range r.Scan(ctx, 1, last) {
		if err != nil {
			return err
		}
		if rec.LSN != l.tally.Read+1 || !bytes.Equal(rec.Data, record(l.name, rec.LSN)) {
			return fmt.Errorf("log %s: LSN %d is missing or has other bytes", l.name, l.tally.Read+1)
		}
		l.tally.Read++
	}
	return nil
}

func (l *served) note(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil && l.tally.Error == "" {
		l.tally.Error = err.Error()
	}
}

// report returns the tally and begins a new one.
func (l *served) report() tally {
	l.mu.Lock()
	defer l.mu.Unlock()
	t := l.tally
	t.Pause, t.P99 = stats.At(l.took, 1), stats.At(l.took, 0.99)
	if !l.waiting.IsZero() {
		t.Pause = max(t.Pause, time.Since(l.waiting))
	}
	if l.writer != nil && l.writer.Err() != nil {
		t.Ended, t.Error = 1, cmp.Or(t.Error, l.writer.Err().Error())
	}
	l.tally, l.took = tally{Acked: t.Acked}, nil
	return t
}
