package client_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
)

func TestTakeoverFencesAndLosesNothing(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	c.Create(c.Client(), "orders", btrlog.LogOptions{})
	r := c.Reader(c.Client(), "orders")
	var total btrlog.LSN
	acked := map[btrlog.LSN]string{}
	for reign := range 5 {
		old := c.Writer(c.Client(), "orders")
		if old.Info().Recovered < total {
			t.Fatal(violation.Errorf("reign %d recovered %d, %d were acknowledged", reign, old.Info().Recovered, total))
		}
		total = old.Info().Recovered
		// Appends run on while the next writer takes over.
		var mu sync.Mutex
		var wg sync.WaitGroup
		started := make(chan struct{})
		var once sync.Once
		for g := range 4 {
			wg.Go(func() {
				for i := 0; ; i++ {
					rec := fmt.Sprintf("reign %d goroutine %d record %d", reign, g, i)
					lsn, err := old.Append(t.Context(), []byte(rec))
					if err == nil {
						err = old.Sync(t.Context(), lsn)
					}
					if err != nil {
						if !errors.Is(err, btrlog.ErrFenced) {
							t.Errorf("append or sync of a fenced writer: %v", err)
						}
						return
					}
					mu.Lock()
					acked[lsn] = rec
					total = max(total, lsn)
					mu.Unlock()
					if i == 20 {
						once.Do(func() { close(started) })
					}
				}
			})
		}
		<-started
		next := c.Writer(c.Client(), "orders")
		<-old.Done()
		wg.Wait()
		if !errors.Is(old.Err(), btrlog.ErrFenced) {
			t.Fatalf("the old writer ended with %v", old.Err())
		}
		if err := old.Close(t.Context()); !errors.Is(err, btrlog.ErrFenced) {
			t.Fatalf("close of a fenced writer: %v", err)
		}
		if next.Info().Recovered < total {
			t.Fatal(violation.Errorf("recovered %d, acknowledged up to %d", next.Info().Recovered, total))
		}
		if err := next.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	got := map[btrlog.LSN]string{}
	for rec, err := range r.Scan(t.Context(), 0, 0) {
		if err != nil {
			t.Fatal(err)
		}
		got[rec.LSN] = string(rec.Data)
	}
	for lsn, rec := range acked {
		if got[lsn] != rec {
			t.Error(violation.Errorf("LSN %d is %q, acknowledged was %q", lsn, got[lsn], rec))
		}
	}
}

func TestTakeoverCostsTwoSwapsAndAppendsNone(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{})
	w := c.Writer(client, "orders")
	cluster.Fill(t, w, 200)
	var requests []int64 // of the rounds that made too many
	for range 3 {
		if err := w.Close(t.Context()); err != nil { // or its own look at the record would be counted
			t.Fatal(err)
		}
		swaps, gets := c.Store.Swaps.Load(), c.Store.ArchiveGets.Load()
		w = c.Writer(client, "orders")
		if n := c.Store.Swaps.Load() - swaps; n != 2 {
			t.Fatalf("a takeover made %d compare-and-swaps, want 2", n)
		}
		if n := c.Store.ArchiveGets.Load() - gets; n != 0 {
			t.Fatalf("a takeover read %d archived objects", n)
		}
		before, began := c.Store.Requests.Load(), time.Now()
		last := cluster.Fill(t, w, 500)
		// If a commit stalls for a second on a busy machine, the writer reads the metadata.
		if n := c.Store.Requests.Load() - before; n > int64(time.Since(began)/time.Second) {
			requests = append(requests, n)
		}
		if w.Committed() != last {
			t.Fatalf("committed %d, want %d", w.Committed(), last)
		}
	}
	// A request that appends need shows in every round, unlike one that a slow node provokes.
	if len(requests) == 3 {
		t.Fatalf("three rounds of 500 appends made %v metadata requests", requests)
	}
}

// An open with a short tail needs no HTTP request. The records arrive with the promise, or in the
// next datagram.
func TestTailComesWithThePromise(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	c.Create(c.Client(), "orders", btrlog.LogOptions{})
	dead, err := btrlog.Connect(t.Context(),
		btrlog.Config{Store: c.Store, Logger: cluster.Logger(t), Timeout: time.Minute, Credentials: c.Admin()})
	if err != nil {
		t.Fatal(err)
	}
	w := c.Writer(dead, "orders")
	cluster.Fill(t, w, 10)
	c.Stop("n2")
	c.Stop("n3")
	const tail = 12 // below what is told in one datagram
	for i := range tail {
		if _, err := w.Append(t.Context(), fmt.Appendf(nil, "tail %d", i)); err != nil {
			t.Fatal(err)
		}
	}
	wait.For(t, "n1 to hold the tail", func() bool { return c.Holds("n1", 10+tail) })
	if err := dead.Close(); err != nil {
		t.Fatal(err)
	}
	c.Start("n2")
	next := c.Client()
	messages := func() uint64 { return c.Nodes["n1"].Status().HTTP.Served + c.Nodes["n2"].Status().HTTP.Served }
	before := messages()
	w = c.Writer(next, "orders")
	defer w.Close(t.Context())
	info := w.Info()
	if info.Repaired != tail || info.Recovered != 10+tail {
		t.Errorf("recovered %d, repaired %d", info.Recovered, info.Repaired)
	}
	// What is not answered within 30 ms, for instance because the disk is busy, is sent again over
	// HTTP too.
	if n := messages() - before; n != 0 && info.Opened.Total() < 30*time.Millisecond {
		t.Errorf("the open sent %d messages over HTTP, times %+v", n, info.Opened)
	}
	r := c.Reader(next, "orders")
	for i := range tail {
		got, err := r.Read(t.Context(), btrlog.LSN(11+i), nil)
		if err != nil || string(got) != fmt.Sprintf("tail %d", i) {
			t.Errorf("LSN %d is %q, %v", 11+i, got, err)
		}
	}
}

func TestOneNodeDownAndBack(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{})
	w := c.Writer(client, "orders")
	cluster.Fill(t, w, 50)
	c.Stop("n2")
	last := cluster.Fill(t, w, 100)
	c.Start("n2")
	last = max(last, cluster.Fill(t, w, 1))
	// What it missed is sent again: with another node down, the one that was away makes the quorum.
	c.Stop("n3")
	last = cluster.Fill(t, w, 100)
	c.Stop("n1")
	c.Start("n3")
	last = cluster.Fill(t, w, 20)
	c.Start("n1")
	cluster.Check(t, c.Reader(c.Client(), "orders"), 1, last)
}

func TestTooFewNodes(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client(func(cfg *btrlog.Config) { cfg.Timeout = time.Second })
	if _, err := client.Create(cluster.Patient(t), "wide", btrlog.LogOptions{Replicas: 5}); !errors.Is(err,
		btrlog.ErrUnavailable) || !strings.Contains(err.Error(), "5 nodes are needed, 3 are registered") {
		t.Fatalf("create over too few nodes: %v", err)
	}
	c.Create(client, "orders", btrlog.LogOptions{})
	w := c.Writer(client, "orders")
	last := cluster.AppendSizes(cluster.Patient(t), t, w, 10, 10, 10)
	c.Stop("n1")
	c.Stop("n2")
	lsn, err := w.Append(t.Context(), cluster.Payload(last+1))
	if err != nil {
		t.Fatal(err)
	}
	var e *btrlog.Error
	// These calls end at Config.Timeout. On a busy machine, n3 may not have replied by then.
	wait.For(t, "a sync misses two nodes", func() bool {
		err = w.Sync(t.Context(), lsn)
		return !errors.As(err, &e) || len(e.Missing) >= 2
	})
	if !errors.As(err, &e) || e.Kind != btrlog.ErrUnavailable || !e.Unknown ||
		e.From != lsn || e.To != lsn || !slices.Contains(e.Missing, "n1") || !slices.Contains(e.Missing, "n2") {
		t.Fatalf("sync without a quorum: %+v", err)
	}
	// It ends a wait, not the append.
	c.Start("n1")
	if err := w.Sync(cluster.Patient(t), lsn); err != nil {
		t.Fatal(err)
	}
	c.Stop("n1")
	wait.For(t, "an open hears from n3", func() bool {
		_, err = client.OpenWriter(t.Context(), "orders", btrlog.WriterOptions{})
		return !errors.As(err, &e) || len(e.Missing) == 2
	})
	if !errors.As(err, &e) || e.Kind != btrlog.ErrUnavailable || !e.Retryable || !slices.Contains(e.Missing, "n1") ||
		!slices.Contains(e.Missing, "n2") || slices.Contains(e.Missing, "n3") {
		t.Fatalf("open without a quorum: %+v", err)
	}
	c.Start("n1")
	if w := c.Writer(client, "orders"); w.Info().Recovered != lsn {
		t.Fatalf("recovered %d, want %d", w.Info().Recovered, lsn)
	}
}

func TestReplaceNode(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3", "n4")
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{Nodes: []string{"n1", "n2", "n3"}})
	w := c.Writer(client, "orders")
	cluster.Fill(t, w, 300)
	c.Stop("n2")
	last := cluster.Fill(t, w, 50)
	w, err := client.OpenWriter(t.Context(), "orders", btrlog.WriterOptions{Replace: map[string]string{"n2": "n4"}})
	if err != nil {
		t.Fatal(err)
	}
	if i := w.Info(); i.Recovered != last || !cluster.HasNames(i.Nodes, "n1", "n3", "n4") {
		t.Fatalf("after the replacement: %+v", i)
	}
	last = cluster.Fill(t, w, 50)
	if err := w.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	// The newcomer has everything: it serves with one of the old ones alone, whichever.
	r := c.Reader(c.Client(), "orders")
	c.Stop("n1")
	cluster.Check(t, r, 1, last)
	// A wiped disk comes back by the same name.
	c.Start("n1")
	c.Stop("n3")
	c.Wipe("n3")
	c.Start("n3")
	w, err = client.OpenWriter(t.Context(), "orders", btrlog.WriterOptions{Replace: map[string]string{"n3": "n3"}})
	if err != nil {
		t.Fatal(err)
	}
	last = cluster.Fill(t, w, 50)
	c.Stop("n1")
	last = cluster.Fill(t, w, 10)
	cluster.Check(t, r, 1, last)
	if _, err := client.OpenWriter(t.Context(),
		"orders", btrlog.WriterOptions{Replace: map[string]string{"n2": "n4"}}); !errors.Is(err, btrlog.ErrInvalid) {
		t.Fatalf("replacing a node that the log does not have: %v", err)
	}
	cluster.Fill(t, w, 1) // the refusal has not cost the writer its log
}

func TestReopenLive(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3", "n4", "n5")
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{Nodes: []string{"n1", "n2", "n3"}})
	w := c.Writer(client, "orders")
	var stop atomic.Bool
	var wg sync.WaitGroup
	var count atomic.Int64
	for range 3 {
		wg.Go(func() {
			for !stop.Load() {
				lsn, err := w.Append(t.Context(), []byte("x"))
				if err == nil {
					err = w.Sync(t.Context(), lsn)
				}
				if err != nil {
					t.Errorf("append during a re-open: %v", err)
					return
				}
				count.Add(1)
			}
		})
	}
	at := func(n int64) { wait.For(t, "appends go on", func() bool { return count.Load() >= n || t.Failed() }) }
	at(50)
	for _, nodes := range [][]string{{"n1", "n2", "n4"}, {"n1", "n2", "n3", "n4", "n5"}, {"n3", "n4", "n5"}} {
		epoch := w.Info().Epoch
		if err := w.Reopen(t.Context(), btrlog.ReopenOptions{Nodes: nodes}); err != nil {
			t.Fatal(err)
		}
		if i := w.Info(); i.Epoch != epoch+1 || !cluster.HasNames(i.Nodes, nodes...) {
			t.Fatalf("after the re-open: %+v", i)
		}
		at(count.Load() + 50)
	}
	// A target that does not answer is refused and the writer goes on.
	c.Stop("n1")
	c.Stop("n2")
	err := w.Reopen(t.Context(), btrlog.ReopenOptions{Nodes: []string{"n1", "n2", "n3"}})
	if !errors.Is(err, btrlog.ErrUnavailable) {
		t.Fatalf("re-open on dead nodes: %v", err)
	}
	at(count.Load() + 50)
	stop.Store(true)
	wg.Wait()
	last := w.Committed()
	if err := w.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	if last != btrlog.LSN(count.Load()) {
		t.Fatalf("committed %d, %d appends were acknowledged", last, count.Load())
	}
	n := btrlog.LSN(0)
	for rec, err := range c.Reader(client, "orders").Scan(t.Context(), 1, last) {
		if err != nil {
			t.Fatal(err)
		}
		if n++; rec.LSN != n || string(rec.Data) != "x" {
			t.Fatalf("LSN %d %q at %d", rec.LSN, rec.Data, n)
		}
	}
	if n != last {
		t.Fatalf("%d records, want %d", n, last)
	}
}

func TestDelete(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client()
	info := c.Create(client, "orders", btrlog.LogOptions{})
	w := c.Writer(client, "orders")
	last := cluster.Fill(t, w, 20)
	if _, err := client.Create(t.Context(), "orders", btrlog.LogOptions{}); !errors.Is(err, btrlog.ErrExists) {
		t.Fatalf("create again: %v", err)
	}
	r := c.Reader(client, "orders")
	if err := client.Delete(t.Context(), "orders"); err != nil {
		t.Fatal(err)
	}
	lsn, err := w.Append(t.Context(), cluster.Payload(last+1))
	if err == nil {
		err = w.Sync(t.Context(), lsn)
	}
	if !errors.Is(err, btrlog.ErrNotFound) && !errors.Is(err, btrlog.ErrFenced) {
		t.Fatalf("append to a deleted log: %v", err)
	}
	<-w.Done()
	if _, err := client.OpenWriter(t.Context(), "orders", btrlog.WriterOptions{}); !errors.Is(err, btrlog.ErrNotFound) {
		t.Fatalf("open of a deleted log: %v", err)
	}
	if _, err := r.Tail(t.Context()); !errors.Is(err, btrlog.ErrNotFound) {
		t.Fatalf("tail of a deleted log: %v", err)
	}
	if again := c.Create(client, "orders", btrlog.LogOptions{}); again.ID == info.ID {
		t.Fatal("the new log has the old one's id")
	}
	w = c.Writer(client, "orders")
	if w.Info().Recovered != 0 {
		t.Fatalf("a new log recovered up to %d", w.Info().Recovered)
	}
	cluster.Fill(t, w, 3)
	var listed []string
	for l, err := range client.Logs(t.Context(), "ord") {
		if err != nil {
			t.Fatal(err)
		}
		listed = append(listed, l.Name)
	}
	if !slices.Equal(listed, []string{"orders"}) {
		t.Fatalf("logs: %v", listed)
	}
}

func TestFollowAcrossTakeoversAndOutage(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3", "n4")
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{Nodes: []string{"n1", "n2", "n3"}})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var seen atomic.Uint64
	ended := make(chan error, 1)
	epochs := map[btrlog.LSN]btrlog.Epoch{} // as they were told with the records; of the goroutine until it has ended
	r := c.Reader(c.Client(), "orders")
	go func() {
		next := btrlog.LSN(1)
		for rec, err := range r.Follow(ctx, 0) {
			if err != nil {
				ended <- err
				return
			}
			if rec.LSN != next || string(rec.Data) != string(cluster.Payload(next)) {
				ended <- fmt.Errorf("LSN %d %q, want %d", rec.LSN, rec.Data, next)
				return
			}
			epochs[next] = rec.Epoch
			seen.Store(uint64(next))
			next++
		}
		ended <- errors.New("it ended without an error")
	}()
	follows := func(last btrlog.LSN) {
		t.Helper()
		wait.For(t, fmt.Sprintf("the follower is at LSN %d", last), func() bool {
			select {
			case err := <-ended:
				t.Fatal(err)
			default:
			}
			return seen.Load() == uint64(last)
		})
	}
	follows(cluster.Fill(t, c.Writer(client, "orders"), 100))
	w := c.Writer(client, "orders")
	follows(cluster.Fill(t, w, 100))
	c.Stop("n1")
	follows(cluster.Fill(t, w, 10))
	w, err := client.OpenWriter(t.Context(), "orders", btrlog.WriterOptions{Replace: map[string]string{"n1": "n4"}})
	if err != nil {
		t.Fatal(err)
	}
	follows(cluster.Fill(t, w, 10))
	c.Stop("n2")
	c.Stop("n3")
	c.Start("n2")
	c.Start("n3")
	follows(cluster.Fill(t, w, 10))
	cancel()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Fatalf("follow ended with %v", err)
	}
	info, err := client.Info(t.Context(), "orders")
	if err != nil {
		t.Fatal(err)
	}
	reign := func(x btrlog.LSN) (e btrlog.Epoch) {
		for _, h := range info.History {
			if h.Start <= x {
				e = h.Epoch
			}
		}
		return e
	}
	// 0 where the record of the log was not read again yet. A takeover whose read quorum had heard
	// of a lower watermark than the follower repairs what the follower has seen, and counts it to
	// its own reign from then on (P5, P6): never to an earlier one.
	for x, e := range epochs {
		if e != 0 && e != reign(x) &&
			(e > reign(x) || !slices.ContainsFunc(info.History, func(h btrlog.EpochStart) bool {
				return h.Epoch == e && h.Start <= x
			})) {
			t.Errorf("LSN %d was followed as of epoch %d; the history says %d: %+v", x, e, reign(x), info.History)
		}
	}
	for rec, err := range r.Scan(t.Context(), 0, 0) {
		if err != nil || rec.Epoch != reign(rec.LSN) {
			t.Fatalf("scan: LSN %d of epoch %d, want %d, %v", rec.LSN, rec.Epoch, reign(rec.LSN), err)
		}
	}
}

// A failed open reports a node with an empty disk as replaced, not as down.
func TestReplacedDiskIsNamed(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{})
	w := c.Writer(client, "orders")
	last := cluster.Fill(t, w, 10)
	if err := w.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	c.Stop("n3")
	c.Wipe("n3")
	c.Start("n3")
	c.Stop("n2")
	client = c.Client()
	info, err := client.Info(t.Context(), "orders")
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range info.Nodes {
		if n.Replaced != (n.Name == "n3") {
			t.Errorf("info of %s: replaced is %v", n.Name, n.Replaced)
		}
	}
	const says = `; no answer from n2; n3 (running, but with a different data directory: ` +
		`once the others answer, adopt it with WriterOptions.Replace{"n3": "n3"})`
	named := func(what string, call func(context.Context) error) {
		t.Helper()
		err := cluster.TimesOut(t, time.Second, cluster.Mentions(says), call)
		var e *btrlog.Error
		if !errors.As(err, &e) || e.Kind != btrlog.ErrUnavailable || !slices.Equal(e.Missing, []string{"n2", "n3"}) ||
			!slices.Equal(e.Replaced, []string{"n3"}) ||
			!strings.HasSuffix(err.Error(), says) {
			t.Errorf("%s: %v", what, err)
		}
	}
	named("open", func(ctx context.Context) error {
		_, err := client.OpenWriter(ctx, "orders", btrlog.WriterOptions{})
		return err
	})
	named("delete", func(ctx context.Context) error { return client.Delete(ctx, "orders") })
	c.Start("n2")
	w, err = client.OpenWriter(t.Context(), "orders", btrlog.WriterOptions{Replace: map[string]string{"n3": "n3"}})
	if err != nil || w.Info().Recovered != last {
		t.Fatalf("open that adopts the node: %v", err)
	}
	if info, err = client.Info(t.Context(), "orders"); err != nil {
		t.Fatal(err)
	}
	for _, n := range info.Nodes {
		if n.Replaced {
			t.Errorf("info after the adoption: %+v", n)
		}
	}
	cluster.Fill(t, w, 3)
}

// hookedSwaps calls a function when the nth compare-and-swap from now on has been applied. The
// function's error replaces the reply.
type hookedSwaps struct {
	*cluster.CountingStore
	n    atomic.Int32
	then func() error
}

func (s *hookedSwaps) Put(
	ctx context.Context, key string, body []byte, meta map[string]string, cond objstore.Condition,
) (objstore.Info, error) {
	info, err := s.CountingStore.Put(ctx, key, body, meta, cond)
	if _, swap := cond.Match(); swap && err == nil && s.n.Add(-1) == 0 {
		if err := s.then(); err != nil {
			return objstore.Info{}, &objstore.Error{Op: "put", Key: key, Kind: objstore.ErrUnknown, Err: err}
		}
	}
	return info, err
}

// A call with Replace is cancelled after it has taken its epoch, or recorded the new nodes.
func TestReplaceCanBeRepeated(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3", "n4")
	store := &hookedSwaps{CountingStore: c.Store}
	client := c.Client(func(cfg *btrlog.Config) { cfg.Store = store })
	swap := map[string]string{"n1": "n4"}
	for _, call := range []string{"reopen", "open"} {
		for swaps := int32(1); swaps <= 2; swaps++ {
			log := fmt.Sprint(call, swaps)
			c.Create(client, log, btrlog.LogOptions{Nodes: []string{"n1", "n2", "n3"}})
			w := c.Writer(client, log)
			cluster.Fill(t, w, 10)
			replace := func(ctx context.Context) error {
				if call == "reopen" {
					return w.Reopen(ctx, btrlog.ReopenOptions{Replace: swap})
				}
				next, err := client.OpenWriter(ctx, log, btrlog.WriterOptions{Replace: swap})
				w = cmp.Or(next, w)
				return err
			}
			ctx, cancel := context.WithCancel(t.Context())
			store.then = func() error { cancel(); return context.Canceled }
			store.n.Store(swaps)
			if e := (*btrlog.Error)(nil); !errors.As(replace(ctx), &e) || !e.Retryable {
				t.Fatalf("%s: the first call: %v", log, e)
			}
			cluster.Must(t, replace(cluster.Patient(t)))
			cluster.Check(t, c.Reader(client, log), 1, cluster.Fill(t, w, 10))
			if nodes := cluster.NodesOf(t, client, log); strings.Contains(nodes, "n1") || !strings.Contains(nodes,
				"n4") {
				t.Errorf("%s is on %s", log, nodes)
			}
			if err := replace(cluster.Patient(t)); !errors.Is(err, btrlog.ErrInvalid) {
				t.Errorf("%s: replacing a node that has left: %v", log, err)
			}
		}
	}
}

func TestWriterTakesItsLogBackDuringAMove(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3", "n4")
	store := &hookedSwaps{CountingStore: c.Store}
	client, mover := c.Client(), c.Client(func(cfg *btrlog.Config) { cfg.Store = store })
	c.Create(client, "log", btrlog.LogOptions{Nodes: []string{"n1", "n2", "n3"}})
	w := c.Writer(client, "log")
	cluster.Fill(t, w, 10)
	store.then = func() error { return w.Reopen(cluster.Patient(t), btrlog.ReopenOptions{}) }
	store.n.Store(1)
	wait.For(t, "the move has begun", func() bool {
		err := mover.MoveLog(cluster.Patient(t), "log",
			btrlog.MoveOptions{Nodes: []string{"n1", "n2", "n4"}, IfSilentFor: time.Millisecond})
		if !errors.Is(err, btrlog.ErrWriterActive) || errors.Is(err, btrlog.ErrFenced) {
			t.Fatalf("MoveLog: %v", err)
		}
		return store.n.Load() <= 0
	})
	cluster.Must(t, w.Trim(cluster.Patient(t), 5))
	cluster.Check(t, c.Reader(client, "log"), 5, cluster.Fill(t, w, 10))
}
