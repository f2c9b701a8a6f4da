package timed_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
)

// slowLists is a store that hides archived objects from listings until the test reveals them.
type slowLists struct {
	objstore.Store
	behind atomic.Bool
	hidden atomic.Int64 // listings that did not show what is there
}

func (s *slowLists) List(ctx context.Context, prefix, after string, limit int) (objstore.Page, error) {
	page, err := s.Store.List(ctx, prefix, after, limit)
	if s.behind.Load() && strings.HasPrefix(prefix, "arch/") && len(page.Objects) > 0 {
		s.hidden.Add(1)
		return objstore.Page{}, err
	}
	return page, err
}

// archivedLog creates a log whose first records are archived and dropped from the nodes. It returns
// their number.
func archivedLog(t *testing.T, c *cluster.Cluster, name string) (dropped btrlog.LSN) {
	t.Helper()
	client := c.Client()
	c.Create(client, name, btrlog.LogOptions{SegmentBytes: 64 << 10, Window: 4, FlushAge: 50 * time.Millisecond})
	w := c.Writer(client, name)
	const enough = 20
	cluster.Fill(t, w, enough+10)
	for name := range c.Nodes {
		wait.For(t, "the nodes have dropped what is archived", func() bool { return c.Dropped(name) >= enough })
	}
	if err := w.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	return enough
}

// Within the listing lag, an unlisted record is reported as unavailable, not lost. A read that
// waits long enough gets the record.
func TestReadOfWhatIsNotListedYet(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, "n1", "n2", "n3")
		last := archivedLog(t, c, "orders")
		store := &slowLists{Store: c.Store}
		store.behind.Store(true)
		r := c.Reader(c.Client(func(cfg *btrlog.Config) { cfg.Store = store }), "orders")
		var ctx context.Context // expired after the read
		err := cluster.TimesOut(t, time.Second, cluster.Mentions("does not list it yet"),
			func(short context.Context) error {
				ctx = short
				_, err := r.Read(ctx, last, nil)
				return err
			})
		var e *btrlog.Error
		if !errors.Is(err, btrlog.ErrUnavailable) || !errors.As(err, &e) ||
			!e.Retryable || e.From != last ||
			!strings.Contains(err.Error(), "does not list it yet") {
			t.Fatalf("a read that cannot wait: %v", err)
		}
		for _, err := range r.Scan(ctx, 1, last) {
			if errors.Is(err, btrlog.ErrDataLoss) {
				t.Fatalf("a scan that cannot wait: %v", err)
			}
		}
		done := make(chan error)
		go func() {
			for rec, err := range r.Scan(context.WithoutCancel(ctx), 1, last) {
				if err != nil || string(rec.Data) != string(cluster.Payload(rec.LSN)) {
					done <- errors.Join(err, errors.New("wrong record"))
					return
				}
			}
			done <- nil
		}()
		before := store.hidden.Load()
		wait.For(t, "the scan looks again", func() bool { return store.hidden.Load() > before+2 })
		store.behind.Store(false)
		if err := <-done; err != nil {
			t.Fatalf("a scan that waits: %v", err)
		}
	})
}

// An object that is still unlisted after the listing lag is reported as lost.
func TestReadOfWhatIsNeverListed(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, "n1", "n2", "n3")
		archivedLog(t, c, "orders")
		c.Lose(t, 1)
		const lag = 300 * time.Millisecond
		r := c.Reader(c.Client(func(cfg *btrlog.Config) { cfg.ListingLag = lag }), "orders")
		begin := time.Now()
		_, err := r.Read(t.Context(), 1, nil)
		if took := time.Since(begin); !errors.Is(err, btrlog.ErrDataLoss) ||
			!strings.Contains(err.Error(), "no listed object has it") || took < lag {
			t.Fatalf("after %v: %v", took, err)
		}
	})
}

// The disks are lost just after archiving, and the object is not listed yet. An open with
// AcceptLoss waits until the object appears, and keeps its records.
func TestAcceptedLossWaitsForListings(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, "n1", "n2", "n3")
		client := c.Client()
		c.Create(client, "orders", btrlog.LogOptions{Nodes: []string{"n1", "n2", "n3"},
			FlushAge: 50 * time.Millisecond})
		c.Stop("n1")
		w := c.Writer(client, "orders")
		last := cluster.Fill(t, w, 10)
		for _, n := range []string{"n2", "n3"} {
			wait.For(t, "all to be archived", func() bool { return c.ArchivedThrough(n) >= last })
		}
		if err := w.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		for _, n := range []string{"n2", "n3"} {
			c.Stop(n)
			c.Wipe(n)
		}
		for _, n := range []string{"n1", "n2", "n3"} {
			c.Start(n)
		}
		info, err := client.Info(t.Context(), "orders")
		if err != nil {
			t.Fatal(err)
		}
		store := &slowLists{Store: c.Store}
		store.behind.Store(true)
		const lag = 8 * time.Second
		owner := c.Client(func(cfg *btrlog.Config) { cfg.Store, cfg.ListingLag = store, lag })
		var waited atomic.Bool
		o := btrlog.WriterOptions{Replace: map[string]string{"n2": "n2", "n3": "n3"},
			AcceptLoss: &btrlog.AcceptLoss{Log: info.ID, Epoch: info.Epoch, Gone: []string{"n2", "n3"},
				Wait: 100 * time.Millisecond, Waiting: func(what string) {
					if strings.Contains(what, "listings of the object store may lag") {
						waited.Store(true)
						store.behind.Store(store.hidden.Load() < 2) // they catch up behind the second look
					}
				}}}
		lagging := c.Client(func(cfg *btrlog.Config) { cfg.Store, cfg.ListingLag = store, time.Hour })
		if _, err := lagging.OpenWriter(cluster.Patient(t), "orders", o); !errors.Is(err, btrlog.ErrInvalid) ||
			!strings.Contains(err.Error(), "ListingLag") {
			t.Fatalf("an open that has no time for that: %v", err)
		}
		if w, err = owner.OpenWriter(cluster.Patient(t), "orders", o); err != nil {
			t.Fatal(err)
		}
		if !waited.Load() {
			t.Error("the owner is not told what the open waits for")
		}
		for _, l := range w.Info().Lost {
			if l.From <= last {
				t.Errorf("LSNs %d to %d are in the archive, and on record as lost", l.From, l.To)
			}
		}
		cluster.Check(t, c.Reader(c.Client(), "orders"), 1, last)
	})
}
