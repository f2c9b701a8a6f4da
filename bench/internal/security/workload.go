package security

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bench/cluster"
)

// workload is a modest mix of appends, reads and takeovers by two clients. On a secure cluster, one
// has a certificate and the other has a token. They know only the nodes' addresses, so that cold
// reads and metadata cross the network too.
type workload struct {
	clients []*btrlog.Client
	readers []*btrlog.Reader
	began   time.Time
	ending  atomic.Bool
	running sync.WaitGroup

	appends, takeovers         atomic.Int64
	failedAppends, failedOther atomic.Int64

	mu      sync.Mutex
	longest []time.Duration // the longest append that began in each second
}

const (
	appendEvery   = 5 * time.Millisecond
	readEvery     = 200 * time.Millisecond
	takeoverEvery = 2 * time.Second
	contestedLog  = tenant + ".contested"
)

func startWorkload(ctx context.Context, c *cluster.Cluster, credentials [2]string) (*workload, error) {
	w := &workload{began: time.Now()}
	small := btrlog.LogOptions{SegmentBytes: 1 << 20} // so that records are soon archived
	var loops []func()
	for i, dir := range credentials {
		client, err := connect(ctx, btrlog.Config{Nodes: c.Addresses()}, dir)
		if err != nil {
			return w, err
		}
		w.clients = append(w.clients, client)
		name := fmt.Sprintf("%s.log%d", tenant, i)
		writer, err := create(ctx, client, name, small)
		if err != nil {
			return w, err
		}
		reader, err := client.OpenReader(ctx, name)
		if err != nil {
			return w, err
		}
		w.readers = append(w.readers, reader)
		loops = append(loops,
			w.every(ctx, appendEvery, &w.failedAppends, func(int) error { return w.append(ctx, writer) }),
			w.every(ctx, readEvery, &w.failedOther, func(int) error { return read(ctx, reader) }))
	}
	if _, err := w.clients[0].Create(ctx, contestedLog, small); err != nil {
		return w, err
	}
	loops = append(loops, w.every(ctx, takeoverEvery, &w.failedOther, func(n int) error { return w.takeOver(ctx, n) }))
	for _, loop := range loops {
		w.running.Go(loop)
	}
	return w, nil
}

// every returns a loop that repeats step until the workload ends.
func (w *workload) every(ctx context.Context, d time.Duration, failures *atomic.Int64, step func(n int) error) func() {
	return func() {
		tick := time.NewTicker(d)
		defer tick.Stop()
		for n := 0; !w.ending.Load() && ctx.Err() == nil; n++ {
			if err := step(n); err != nil && failures.Add(1) <= 10 {
				note("after %v: %v", time.Since(w.began).Round(time.Millisecond), err)
			}
			<-tick.C
		}
	}
}

// sizeOf returns the size of the record at an LSN. Small records use datagrams, and larger ones use
// streams.
func sizeOf(lsn btrlog.LSN) int {
	switch {
	case lsn%200 == 0:
		return 128 << 10
	case lsn%20 == 0:
		return 8 << 10
	case lsn%5 == 0:
		return 2000
	}
	return 128
}

var longestRecord = markedRecord(sizeOf(0))

func (w *workload) append(ctx context.Context, writer *btrlog.Writer) error {
	began := time.Now()
	lsn, err := writer.Append(ctx, longestRecord[:sizeOf(writer.Committed()+1)])
	if err == nil {
		err = writer.Sync(ctx, lsn)
	}
	took, second := time.Since(began), int(began.Sub(w.began)/time.Second)
	w.appends.Add(1)
	w.mu.Lock()
	defer w.mu.Unlock()
	for len(w.longest) <= second {
		w.longest = append(w.longest, 0)
	}
	w.longest[second] = max(w.longest[second], took)
	return err
}

// read checks the newest records, one of them on its own, and some at a random place.
func read(ctx context.Context, r *btrlog.Reader) error {
	const count = 20
	tail, err := r.Tail(ctx)
	if err != nil || tail <= count {
		return err
	}
	check := func(lsn btrlog.LSN, data []byte, err error) error {
		if err == nil && !bytes.Equal(data, longestRecord[:sizeOf(lsn)]) {
			err = fmt.Errorf("LSN %d differs from the record that was appended", lsn)
		}
		return err
	}
	for _, from := range []btrlog.LSN{tail - count, 1 + rand.N(tail-count)} {
		for record, err := range r.Scan(ctx, from, from+count) {
			if err := check(record.LSN, record.Data, err); err != nil {
				return err
			}
		}
	}
	data, err := r.Read(ctx, tail, nil)
	return check(tail, data, err)
}

// takeOver makes the clients take turns with one log. It does not close the writer, so that the
// next open has to fence it.
func (w *workload) takeOver(ctx context.Context, n int) error {
	writer, err := w.clients[n%len(w.clients)].OpenWriter(ctx, contestedLog, btrlog.WriterOptions{})
	if err != nil {
		return err
	}
	w.takeovers.Add(1)
	if err = w.append(ctx, writer); err != nil {
		w.failedAppends.Add(1)
	}
	return err
}

// stop ends the workload. It returns the records that came from the nodes and from the archive.
func (w *workload) stop() (hot, cold uint64) {
	w.ending.Store(true)
	w.running.Wait()
	for _, r := range w.readers {
		hot, cold = hot+r.Stats().HotRecords, cold+r.Stats().ColdRecords
	}
	for _, c := range w.clients {
		c.Close()
	}
	return hot, cold
}

// longestMS returns the longest append that began in a period, in milliseconds.
func (w *workload) longestMS(from, to time.Duration) float64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	var longest time.Duration
	for s := int(from / time.Second); s < min(int(to/time.Second), len(w.longest)); s++ {
		longest = max(longest, w.longest[s])
	}
	return float64(longest.Microseconds()) / 1e3
}

// unauthenticated returns the number of replies that the clients could not authenticate.
func (w *workload) unauthenticated() (sum float64) {
	for _, c := range w.clients {
		for _, f := range c.Metrics() {
			for _, s := range f.Samples {
				if f.Desc.Name == "btrlog_client_datagrams_total" && s.Labels[0] == "unauthenticated" {
					sum += s.Value
				}
			}
		}
	}
	return sum
}
