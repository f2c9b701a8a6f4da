package archive

import (
	"bufio"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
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
	nodes, err := o.nodes(ctx, &p, b.url(b.Node), dir)
	if err != nil {
		return nil, err
	}
	for range o.busy {
		var ready struct{}
		if err := p.start(ctx, &ready, o.self, busyRoleArg, "-"); err != nil {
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
	for began := time.Now(); time.Since(began) < o.steady; {
		due := int(time.Since(began).Seconds() * o.steadyRate * 1e6 / steadyRecord)
		for int(last) < due {
			_, _ = rng.Read(data) // never fails
			if last, err = w.Append(ctx, data); err != nil {
				return nil, err
			}
		}
		select {
		case <-time.After(5 * time.Millisecond):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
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
	for i, n := range nodes {
		resident, sum, err := nodeMemory(ctx, n)
		if err != nil {
			return rows, err
		}
		rows = append(rows, atMost(fmt.Sprintf("resident memory of node %d after that run, in MiB", i+1), name,
			resident/(1<<20), sum/(1<<20), "%.0f", nil))
	}
	return rows, nil
}

// nodeMemory returns a node's resident memory and the limit documented in docs/OPERATIONS.md.
func nodeMemory(ctx context.Context, node string) (resident, sum float64, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+node+"/metrics", nil)
	if err != nil {
		return 0, 0, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, 0, err
	}
	defer resp.Body.Close()
	for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
		name, value, _ := strings.Cut(lines.Text(), " ")
		v, _ := strconv.ParseFloat(value, 64)
		switch name {
		case "process_resident_memory_bytes":
			resident = v
		case "btrlog_node_memory_expected_bytes":
			sum = v
		}
	}
	return resident, sum, nil
}
