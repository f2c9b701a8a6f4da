package client_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func TestWindow(t *testing.T) {
	t.Parallel()
	const window = 8
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client()
	c.Create(client, "small", btrlog.LogOptions{Window: window})
	w := c.Writer(client, "small")
	c.Stop("n1")
	c.Stop("n2")
	for i := range window {
		if _, err := w.TryAppend(cluster.Payload(btrlog.LSN(i + 1))); err != nil {
			t.Fatalf("append %d of a window of %d: %v", i+1, window, err)
		}
	}
	if _, err := w.TryAppend(nil); !errors.Is(err, btrlog.ErrWindowFull) {
		t.Fatalf("append above the window: %v", err)
	}
	short, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	var e *btrlog.Error
	if lsn, err := w.Append(short, nil); !errors.As(err, &e) || e.Kind != btrlog.ErrUnavailable ||
		e.Unknown || lsn != 0 {
		t.Fatalf("append that waits in vain: LSN %d, %v", lsn, err)
	}
	if n := w.Info().Next; n != window+1 {
		t.Fatalf("a failed append spent an LSN: next is %d", n)
	}
	// Many wait; all get their LSN when there is space again, none twice.
	const waiting = 40
	var mu sync.Mutex
	var wg sync.WaitGroup
	got := map[btrlog.LSN]string{}
	for i := range waiting {
		wg.Go(func() {
			rec := fmt.Sprintf("waiter %d", i)
			lsn, err := w.Append(t.Context(), []byte(rec))
			if err == nil {
				err = w.Sync(t.Context(), lsn)
			}
			if err != nil {
				t.Errorf("append that waited for space: %v", err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			got[lsn] = rec
		})
	}
	c.Start("n1")
	wg.Wait()
	if len(got) != waiting {
		t.Fatalf("%d LSNs for %d records", len(got), waiting)
	}
	r := c.Reader(c.Client(), "small")
	for lsn, rec := range got {
		if data, err := r.Read(t.Context(), lsn, nil); err != nil || string(data) != rec {
			t.Fatalf("LSN %d: %q, %v; want %q", lsn, data, err, rec)
		}
	}
	if _, _, err := w.AppendBatch(t.Context(), make([][]byte, window+1)); !errors.Is(err, btrlog.ErrTooLarge) {
		t.Fatalf("batch above the window: %v", err)
	}
}

func TestSyncOfAnotherLSN(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{})
	w := c.Writer(client, "orders")
	if err := w.Sync(t.Context(), 1); !errors.Is(err, btrlog.ErrInvalid) {
		t.Fatalf("sync of an LSN that has not been assigned: %v", err)
	}
	cluster.Fill(t, w, 3)
	c.Stop("n1")
	c.Stop("n2")
	lsn, err := w.Append(t.Context(), cluster.Payload(4))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	var e *btrlog.Error
	if err := w.Sync(ctx, lsn); !errors.As(err, &e) || !e.Unknown || !errors.Is(err, context.Canceled) {
		t.Fatalf("cancelled sync: %v", err)
	}
	// A cancelled wait is no cancelled append: the LSN is spent and commits.
	c.Start("n2")
	if err := w.Sync(t.Context(), lsn); err != nil {
		t.Fatal(err)
	}
	if last := cluster.Fill(t, w, 1); last != lsn+1 {
		t.Fatalf("the next LSN was %d, want %d", last, lsn+1)
	}
}

func TestOnCommit(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{})
	w := c.Writer(client, "orders")
	const n = 500
	var last, running atomic.Uint64
	reached := make(chan struct{})
	w.OnCommit(func(lsn btrlog.LSN) {
		if running.Add(1) != 1 {
			t.Error("two calls at once")
		}
		defer running.Store(0)
		if uint64(lsn) <= last.Load() {
			t.Errorf("call with %d after %d", lsn, last.Load())
		}
		if lsn < n { // a callback may append
			if _, err := w.TryAppend([]byte("from the callback")); err != nil && !errors.Is(err, btrlog.ErrWindowFull) {
				t.Error(err)
			}
		} else if last.Load() < n {
			close(reached)
		}
		last.Store(uint64(lsn))
	})
	for range n {
		if _, err := w.Append(t.Context(), []byte("x")); err != nil {
			t.Fatal(err)
		}
	}
	<-reached
	if err := w.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	if btrlog.LSN(last.Load()) != w.Committed() {
		t.Fatalf("the last call was with %d, committed is %d", last.Load(), w.Committed())
	}
}

func TestClientCloseWakesEverybody(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{})
	w := c.Writer(client, "orders")
	last := cluster.Fill(t, w, 5)
	r := c.Reader(client, "orders")
	ends := make(chan error, 3)
	ready := make(chan struct{}, 1)
	go func() {
		for rec, err := range r.Follow(context.Background(), 1) {
			if err != nil {
				ends <- err
				return
			}
			if rec.LSN == last {
				ready <- struct{}{}
			}
		}
	}()
	// The follower reads while there is a quorum. n3 alone may never learn what is committed.
	<-ready
	c.Stop("n1")
	c.Stop("n2")
	lsn, err := w.Append(t.Context(), cluster.Payload(last+1))
	if err != nil {
		t.Fatal(err)
	}
	go func() { ends <- w.Sync(context.Background(), lsn) }()
	go func() {
		_, err := client.OpenWriter(context.Background(), "orders", btrlog.WriterOptions{})
		ends <- err
	}()
	// The open has then done its work on the store, and waits for nodes. Sync has begun before it.
	observer := c.Client()
	wait.For(t, "the open to take its epoch", func() bool {
		info, err := observer.Info(t.Context(), "orders")
		return err == nil && info.Epoch > w.Info().Epoch
	})
	if err := client.Close(); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		if err := <-ends; !errors.Is(err, btrlog.ErrClosed) && !errors.Is(err, btrlog.ErrFenced) {
			t.Errorf("a wait that Close ended: %v", err)
		}
	}
	if _, err := client.OpenReader(t.Context(), "orders"); !errors.Is(err, btrlog.ErrClosed) {
		t.Errorf("open reader after Close: %v", err)
	}
	if _, err := client.Create(t.Context(), "other", btrlog.LogOptions{}); !errors.Is(err, btrlog.ErrClosed) {
		t.Errorf("create after Close: %v", err)
	}
	// The open may have fenced the writer before Close came, which is then what the writer says.
	if _, err := w.Append(t.Context(), nil); !errors.Is(err, btrlog.ErrClosed) && !errors.Is(err, btrlog.ErrFenced) {
		t.Errorf("append after Close: %v", err)
	}
}

func TestCloseLeavesNothingBehind(t *testing.T) {
	c := cluster.New(t, "n1", "n2", "n3")
	c.Create(c.Client(), "orders", btrlog.LogOptions{})
	use := func() {
		client, err := btrlog.Connect(t.Context(),
			btrlog.Config{Store: c.Store, Logger: cluster.Logger(t), MaxDatagramBytes: 1400, Credentials: c.Admin()})
		if err != nil {
			t.Fatal(err)
		}
		w := c.Writer(client, "orders")
		w.OnCommit(func(btrlog.LSN) {})
		cluster.Fill(t, w, 20)
		lsn, err := w.Append(t.Context(), cluster.Payload(w.Info().Next))
		if err != nil {
			t.Fatal(err)
		}
		r := c.Reader(client, "orders")
		for rec, err := range r.Follow(t.Context(), 0) {
			if err != nil {
				t.Fatal(err)
			}
			if rec.LSN >= lsn {
				break
			}
		}
		if err := w.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := client.Close(); err != nil {
			t.Fatal(err)
		}
	}
	use() // what the first use makes for good, such as connections of the nodes to themselves
	mine := func() int {
		buf := make([]byte, 1<<20)
		return strings.Count(string(buf[:runtime.Stack(buf, true)]), "btrlog.(*")
	}
	goroutines, files := mine(), descriptors(t)
	// The nodes of this process connect to each other when they need to, and keep that. A client
	// that leaves something behind does so in every round.
	for round := 1; ; round++ {
		for range 5 {
			use()
		}
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		err := wait.Poll(ctx, "descriptors to close", func() (bool, error) { return descriptors(t) <= files, nil })
		cancel()
		now := descriptors(t)
		if err == nil || now <= files {
			break
		}
		if round == 4 {
			t.Fatalf("after each five clients there are more descriptors than before, now %d", now)
		}
		files = now
	}
	wait.For(t, fmt.Sprintf("goroutines fall to %d", goroutines), func() bool { return mine() <= goroutines })
}

// descriptors counts the open sockets, pipes and the like. It leaves out files: the nodes of this
// process open and drop segment files when it suits them.
func descriptors(t *testing.T) (n int) {
	entries, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		if name, err := os.Readlink("/proc/self/fd/" + e.Name()); err == nil && !strings.HasPrefix(name, "/") {
			n++
		}
	}
	return n
}

// TestManyLogs has the one receiver serve many logs, and nodes of several shards.
func TestManyLogs(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3", "n4")
	client := c.Client()
	const logs, records = 40, 30
	var wg sync.WaitGroup
	for i := range logs {
		wg.Go(func() {
			name := fmt.Sprintf("log-%d", i)
			if _, err := client.Create(t.Context(), name, btrlog.LogOptions{}); err != nil {
				t.Error(err)
				return
			}
			w, err := client.OpenWriter(t.Context(), name, btrlog.WriterOptions{})
			if err != nil {
				t.Error(err)
				return
			}
			for n := range records {
				lsn, err := w.Append(t.Context(), fmt.Appendf(nil, "%s %d", name, n+1))
				if err == nil && n%10 == 9 {
					err = w.Sync(t.Context(), lsn)
				}
				if err != nil {
					t.Error(err)
					return
				}
			}
			if err := w.Close(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	reader := c.Client()
	used := map[string]int{}
	for i := range logs {
		name := fmt.Sprintf("log-%d", i)
		info, err := reader.Info(t.Context(), name)
		if err != nil {
			t.Fatal(err)
		}
		for _, n := range info.Nodes {
			used[n.Name]++
		}
		n := 0
		for rec, err := range c.Reader(reader, name).Scan(t.Context(), 0, 0) {
			if n++; err != nil || string(rec.Data) != fmt.Sprintf("%s %d", name, n) {
				t.Fatalf("%s: LSN %d %q, %v", name, rec.LSN, rec.Data, err)
			}
		}
		if n != records {
			t.Fatalf("%s has %d records, want %d", name, n, records)
		}
	}
	for n, count := range used {
		if count < logs/2 {
			t.Errorf("node %s has only %d of %d logs", n, count, logs)
		}
	}
}
