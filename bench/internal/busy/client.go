package busy

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/internal/testkit/realdata"
)

const (
	warmUp = time.Second
	opens  = 16 // at a time
)

// plan is one run of the client process.
type plan struct {
	Node                 string
	Logs, Clients, Bytes int
	Length               time.Duration
	Settle               time.Duration // more time for warming up
}

type outcome struct {
	Rate              float64 // MB/s
	Appended          int64   // bytes, with those of the warm-up
	PeakBytes, Failed int64
	FirstError        string
}

func (p plan) run(ctx context.Context) (o outcome, err error) {
	clients := make([]*btrlog.Client, p.Clients)
	for i := range clients {
		if clients[i], err = btrlog.Connect(ctx, btrlog.Config{Nodes: []string{p.Node}}); err != nil {
			return o, err
		}
		defer func() { err = errors.Join(err, clients[i].Close()) }()
	}
	writers, err := p.open(ctx, clients)
	if err != nil {
		return o, err
	}
	record := make([]byte, p.Bytes)
	realdata.Fill(record, realdata.Random, 1)
	var stop atomic.Bool
	var wg sync.WaitGroup
	errs := make([]error, len(writers))
	for i, w := range writers {
		wg.Go(func() { errs[i] = flood(ctx, w, record, &stop) })
	}
	committed := func(after time.Duration) (sum btrlog.LSN, at time.Time) {
		time.Sleep(after)
		for _, w := range writers {
			sum += w.Committed()
		}
		return sum, time.Now()
	}
	from, began := committed(warmUp + p.Settle)
	to, ended := committed(p.Length)
	stop.Store(true)
	wg.Wait()
	all, _ := committed(0)
	o.Appended = int64(all) * int64(p.Bytes)
	o.Rate = float64(to-from) * float64(p.Bytes) / 1e6 / ended.Sub(began).Seconds()
	for _, err := range errs {
		if err != nil {
			o.Failed++
			if o.Failed == 1 {
				o.FirstError = err.Error()
			}
		}
	}
	_, o.PeakBytes, err = load.Memory(os.Getpid())
	return o, err
}

func (p plan) open(ctx context.Context, clients []*btrlog.Client) ([]*btrlog.Writer, error) {
	writers := make([]*btrlog.Writer, p.Logs)
	errs := make([]error, opens)
	var wg sync.WaitGroup
	for k := range opens {
		wg.Go(func() {
			for i := k; i < p.Logs && errs[k] == nil; i += opens {
				c := clients[i%len(clients)]
				name := fmt.Sprint("log", i)
				if _, errs[k] = c.Create(ctx, name, btrlog.LogOptions{}); errs[k] == nil {
					writers[i], errs[k] = c.OpenWriter(ctx, name, btrlog.WriterOptions{})
				}
			}
		})
	}
	wg.Wait()
	return writers, errors.Join(errs...)
}

// flood appends until it is stopped, and then waits for the commit.
func flood(ctx context.Context, w *btrlog.Writer, record []byte, stop *atomic.Bool) error {
	for {
		last, err := w.Append(ctx, record)
		if err != nil {
			return err
		}
		if stop.Load() {
			return w.Sync(ctx, last)
		}
	}
}
