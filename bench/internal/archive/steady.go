package archive

import (
	"bufio"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// steadyRecord is the size of the records of steadyRows, in bytes.
const steadyRecord = 1024

// busyRole keeps a processor busy until its standard input ends.
func busyRole() {
	ended := make(chan struct{})
	go func() {
		_, _ = bufio.NewReader(os.Stdin).ReadByte()
		close(ended)
	}()
	fmt.Println("{}")
	for {
		select {
		case <-ended:
			return
		default:
		}
	}
}

// steadyRows writes a log at a steady rate while other processes load the CPUs. It measures PUT
// attempts per full segment, archived bytes per record byte, and the nodes' final memory use.
func (o *options) steadyRows(ctx context.Context, name string) (rows []row, err error) {
	dir := filepath.Join(o.disk, "steady-"+name)
	defer os.RemoveAll(dir)
	var p processes
	defer p.stop()
	b, err := o.backend(ctx, &p, name, filepath.Join(dir, "store"), false)
	if err != nil {
		return nil, err
	}
	nodes, err := o.nodes(&p, b.url(b.Node), dir)
	if err != nil {
		return nil, err
	}
	for range o.busy {
		var ready struct{}
		if err := p.start(load.Self(ctx, busyRoleArg, "-"), &ready); err != nil {
			return nil, err
		}
	}
	c, err := btrlog.Connect(ctx, btrlog.Config{StoreURL: b.url(b.Client), Opener: "writer", Timeout: time.Minute})
	if err != nil {
		return nil, err
	}
	defer c.Close()
	if _, err := c.Create(ctx, readLog, btrlog.LogOptions{SegmentBytes: segmentBytes}); err != nil {
		return nil, err
	}
	w, err := c.OpenWriter(ctx, readLog, btrlog.WriterOptions{})
	if err != nil {
		return nil, err
	}
	fmt.Fprintf(os.Stderr, "%s: appending %.0f MB/s for %v while %d busy processes run\n",
		name, o.steadyRate, o.steady, o.busy)
	data := make([]byte, steadyRecord)
	rng := rand.NewChaCha8([32]byte{3})
	last := btrlog.LSN(0)
	arrivals := load.Even(o.steadyRate*1e6/steadyRecord, o.steady)
	err = load.Offer(ctx, time.Now(), arrivals, load.Timers(5*time.Millisecond), func(_, _ time.Duration) (err error) {
		_, _ = rng.Read(data) // never fails
		last, err = w.Append(ctx, data)
		return err
	})
	if err != nil {
		return nil, err
	}
	if err := w.Close(ctx); err != nil { // the tail is archived as well
		return nil, err
	}
	if err := awaitArchived(ctx, nodes, readLog, last); err != nil {
		return nil, err
	}
	counts, err := b.counts(ctx)
	if err != nil {
		return nil, err
	}
	store, err := objstore.Open(ctx, b.url(b.Client))
	if err != nil {
		return nil, err
	}
	defer store.Close()
	var objects, bytes int64
	for _, prefix := range []string{"arch/", "pack/"} {
		for o, err := range objstore.All(ctx, store, prefix) {
			if err != nil {
				return nil, err
			}
			objects, bytes = objects+1, bytes+o.Size
		}
	}
	const perSegment = segmentBytes / (steadyRecord + protocol.RecordOverhead)
	segments := (int64(last) + perSegment - 1) / perSegment
	puts := counts.sum("node PUT arch") + counts.sum("node PUT pack")
	detail := map[string]any{"records": last, "segments": segments, "objects": objects, "puts": puts,
		"object_bytes": bytes, "busy_processes": o.busy, "seconds": o.steady.Seconds()}
	rows = append(rows,
		atMost("PUT attempts per segment, steady rate, busy CPUs", name, float64(puts)/float64(segments), 1.05,
			"%.3f", detail),
		atMost("object bytes per record byte, same run", name, float64(bytes)/float64(int64(last)*steadyRecord),
			1.02, "%.3f", nil))
	for i, n := range nodes.Addresses() {
		m, err := nodes.Metrics(ctx, n)
		if err != nil {
			return rows, err
		}
		rows = append(rows, atMost(fmt.Sprintf("resident memory of node %d after that run, in MiB", i+1), name,
			m["process_resident_memory_bytes"].Sum/(1<<20), m["btrlog_node_memory_expected_bytes"].Sum/(1<<20),
			"%.0f", nil))
	}
	return rows, nil
}
