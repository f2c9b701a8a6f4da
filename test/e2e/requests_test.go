package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/lab/rig/bucket"
)

// TestOnePutForEachSegment: N full segments on three healthy nodes are N objects and N PUT
// attempts, counted in front of the store (A2; paper 4.1, idempotent segment flushes).
func TestOnePutForEachSegment(t *testing.T) {
	const segments, perSegment = 24, 16
	c := newCluster(t, "a", "b", "c")
	client := c.client()
	if _, err := client.Create(c.ctx, "full", btrlog.LogOptions{SegmentBytes: 64 << 10}); err != nil {
		t.Fatal(err)
	}
	w := c.writer(client, "full")
	c.proxy.Take()
	// with its frame of 4 bytes sixteen of them fill a segment exactly
	rec := bytes.Repeat([]byte{'x'}, (64<<10)/perSegment-4)
	for range segments * perSegment {
		if _, err := w.Append(c.ctx, rec); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(c.ctx); err != nil {
		t.Fatal(err)
	}
	for _, n := range c.nodes {
		c.await("node "+n.ID+" to know all segments archived", func() bool {
			return n.archived(c.ctx, "full") == segments*perSegment
		})
	}
	requests := c.proxy.Take()
	puts := matching(requests, func(q bucket.Request) bool { return segment(q) && q.Method == "PUT" })
	objects := map[string]bool{}
	var uploaded int64
	for _, q := range puts {
		objects[q.Key] = true
		uploaded += q.Bytes
		if q.Condition != "absent" {
			t.Errorf("PUT of %s without If-None-Match", q.Key)
		}
	}
	looks := matching(requests, func(q bucket.Request) bool {
		return segment(q) && q.Method != "PUT" || q.Method == "LIST"
	})
	t.Logf("%d segments: %d objects, %d PUT attempts, %d other requests", segments, len(objects), len(puts), len(looks))
	if len(objects) != segments || len(puts) != segments {
		t.Fatalf("%d segments made %d objects with %d PUT attempts", segments, len(objects), len(puts))
	}
	if perByte := float64(uploaded) / float64(segments*perSegment*len(rec)); perByte < 1 || perByte > 1.02 {
		t.Errorf("the archive takes %.3f bytes for each byte of a record", perByte)
	}
}

// TestRequestsOfATakeover: with Qr nodes up, a takeover makes two compare-and-swaps and reads no
// segment object; the client reads the log's record once at most, and so does each node before it
// promises. An append makes no request at all.
func TestRequestsOfATakeover(t *testing.T) {
	c := newCluster(t, "a", "b", "c")
	first := c.client()
	if _, err := first.Create(c.ctx, "moved", btrlog.LogOptions{SegmentBytes: 64 << 10}); err != nil {
		t.Fatal(err)
	}
	w := c.writer(first, "moved")
	var acked btrlog.LSN
	for i := range 300 {
		lsn, err := w.Append(c.ctx, fmt.Appendf(nil, "first writer, record %d %s", i, strings.Repeat(".", 1000)))
		if err != nil {
			t.Fatal(err)
		}
		acked = lsn
	}
	if err := w.Sync(c.ctx, acked); err != nil {
		t.Fatal(err)
	}
	// A node reads a segment that another has stored, to check it before it drops its own copy.
	const inFullSegments = 4 * 63
	for _, n := range c.nodes {
		c.await("node "+n.ID+" to know all full segments archived", func() bool {
			return n.archived(c.ctx, "moved") >= inFullSegments
		})
	}

	// Both a refused watermark and the healer's first scan would read the log's record.
	c.await("the nodes to confirm the watermark", func() bool { return first.Stats().WatermarkLag == 0 })
	c.await("the healer to end its scan", func() bool {
		return slices.ContainsFunc(c.nodes, func(n *nodeProcess) bool {
			s := n.status(c.ctx).Heal
			return s.Leader == n.ID && !s.Scanning
		})
	})

	second := c.client()
	c.nodes[0].Kill() // two of three are Qr
	c.proxy.Take()
	w2 := c.writer(second, "moved")
	requests := c.proxy.Take()
	swaps := matching(requests, func(q bucket.Request) bool {
		return q.Method == "PUT" && q.Key == "logs/moved.json"
	})
	reads := matching(requests, func(q bucket.Request) bool {
		return q.Method == "GET" && strings.HasPrefix(q.Key, "logs/")
	})
	gets := matching(requests, func(q bucket.Request) bool { return q.Method == "GET" && segment(q) })
	t.Logf("takeover with two of three nodes: %d compare-and-swaps, %d reads of the log's record, %d reads of segments",
		len(swaps), len(reads), len(gets))
	if len(swaps) != 2 || len(gets) != 0 || len(reads) > 1+2 {
		t.Fatalf("takeover: swaps %v, record reads %v, segment reads %v", swaps, reads, gets)
	}
	for _, q := range swaps {
		if q.Condition != "match" {
			t.Errorf("the log's record was written without If-Match: %v", q)
		}
	}
	if got := w2.Info().Recovered; got != acked {
		t.Fatal(violation.Errorf("the second writer found tail %d, acknowledged were %d", got, acked))
	}

	c.proxy.Take()
	began := time.Now()
	for i := range 200 {
		lsn, err := w2.Append(c.ctx, fmt.Appendf(nil, "second writer, record %d", i))
		if err != nil {
			t.Fatal(err)
		}
		if err := w2.Sync(c.ctx, lsn); err != nil {
			t.Fatal(err)
		}
	}
	// Nodes look after each other, their store and the healer's lease by the clock, however many
	// appends there are meanwhile.
	byTheClock := func(q bucket.Request) bool {
		return q.Key == "cluster.json" || q.Key == "healer.json" || strings.HasPrefix(q.Key, "nodes/")
	}
	meta := matching(c.proxy.Take(), func(q bucket.Request) bool {
		return q.Method != "LIST" && !segment(q) && !byTheClock(q)
	})
	// If a commit stalls for a second on a busy machine, the writer reads the log's record. So do
	// the nodes, with its ensemble, when the killed one has been silent for five seconds.
	other := func(q bucket.Request) bool {
		return q.Method != "GET" || q.Key != "logs/moved.json" && !strings.HasPrefix(q.Key, "ensembles/")
	}
	if slices.ContainsFunc(meta, other) || len(meta) > int(time.Since(began)/time.Second) {
		t.Fatalf("200 appends made metadata requests: %v", meta)
	}

	// The older writer is fenced at its next append, and says so.
	lsn, err := w.Append(c.ctx, []byte("too late"))
	if err == nil {
		err = w.Sync(c.ctx, lsn)
	}
	if !errors.Is(err, btrlog.ErrFenced) {
		t.Fatalf("the older writer's append ended with %v, want ErrFenced", err)
	}
	r, err := second.OpenReader(c.ctx, "moved")
	if err != nil {
		t.Fatal(err)
	}
	n := 0
	for rec, err := range r.Scan(c.ctx, 1, acked+200) {
		if err != nil {
			t.Fatal(err)
		}
		want := fmt.Sprintf("first writer, record %d ", n)
		if rec.LSN > acked {
			want = fmt.Sprintf("second writer, record %d", n-300)
		}
		if !strings.HasPrefix(string(rec.Data), want) {
			t.Fatalf("LSN %d is %.40q, want %q", rec.LSN, rec.Data, want)
		}
		n++
	}
	if n != 500 {
		t.Fatalf("read %d records, want 500", n)
	}
}
