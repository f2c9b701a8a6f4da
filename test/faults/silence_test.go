package faults_test

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// quiet is a silence that tests can afford to wait for.
const quiet = 400 * time.Millisecond

// silenceOf retries, because a query can time out on a busy machine.
func silenceOf(t *testing.T, r *btrlog.Reader) (d time.Duration) {
	t.Helper()
	wait.For(t, "the nodes report the silence", func() bool {
		var err error
		if d, err = r.WriterSilence(t.Context()); err != nil && !errors.Is(err, btrlog.ErrUnavailable) {
			t.Fatal(err)
		}
		return err == nil
	})
	return d
}

func awaitSilence(t *testing.T, r *btrlog.Reader, d time.Duration) {
	t.Helper()
	wait.For(t, "the writer is silent", func() bool { return silenceOf(t, r) >= d })
}

// breaksSilence checks that the writer becomes silent, and that act ends the silence.
func breaksSilence(t *testing.T, r *btrlog.Reader, act func()) {
	t.Helper()
	awaitSilence(t, r, quiet)
	wait.For(t, "the writer is heard", func() bool { act(); return silenceOf(t, r) < quiet/4 })
}

// watched creates the log "orders", and returns its writer and a reader of another client.
func watched(c *cluster.Cluster) (*btrlog.Writer, *btrlog.Reader) {
	client := c.Client(func(cfg *btrlog.Config) { cfg.Opener = "primary" })
	c.Create(client, "orders", btrlog.LogOptions{})
	return c.Writer(client, "orders"), c.Reader(c.Client(), "orders")
}

func TestSilenceEndsWithActivity(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	w, r := watched(c)
	breaksSilence(t, r, w.Heartbeat)
	c.Stop("n1")
	breaksSilence(t, r, func() { cluster.Fill(t, w, 1) })
	breaksSilence(t, r, w.Heartbeat) // although the writer keeps retransmitting to n1
	c.Stop("n2")
	var e *btrlog.Error
	if _, err := r.WriterSilence(t.Context()); !errors.As(err, &e) || e.Kind != btrlog.ErrUnavailable ||
		!e.Retryable || len(e.Missing) < 2 {
		t.Fatalf("without a quorum: %v", err)
	}
	c.Stop("n3")
	began := time.Now()
	c.Start("n2")
	c.Start("n3")
	if d := silenceOf(t, r); d > time.Since(began) {
		t.Fatalf("nodes report %v of silence %v after their start", d, time.Since(began))
	}
}

func TestSilenceIsRequiredForOpen(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	w, r := watched(c)
	standby, swaps := c.Client(), c.Store.Swaps.Load()
	_, err := standby.OpenWriter(t.Context(), "orders", btrlog.WriterOptions{IfSilentFor: time.Hour})
	var e *btrlog.Error
	if !errors.As(err, &e) || e.Kind != btrlog.ErrWriterActive || !e.Retryable || e.Unknown ||
		!strings.Contains(err.Error(), "primary") || c.Store.Swaps.Load() != swaps {
		t.Fatalf("open of an active log: %v", err)
	}
	last := cluster.Fill(t, w, 3)
	awaitSilence(t, r, quiet)
	wait.For(t, "the standby takes over", func() bool {
		next, err := standby.OpenWriter(t.Context(), "orders", btrlog.WriterOptions{IfSilentFor: quiet})
		return err == nil && next.Committed() == last
	})
	wait.For(t, "heartbeats reveal the takeover", func() bool {
		w.Heartbeat()
		return errors.Is(w.Err(), btrlog.ErrFenced)
	})
	w.Heartbeat()
}

func TestSilenceLetsOneStandbyWin(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	clients := []*btrlog.Client{c.Client(), c.Client(), c.Client(), c.Client()}
	for round := range 10 {
		name := fmt.Sprint("log", round)
		c.Create(clients[0], name, btrlog.LogOptions{})
		r := c.Reader(clients[0], name)
		if d := silenceOf(t, r); d < 1000*time.Hour {
			t.Fatalf("a new log has been silent for only %v", d)
		}
		var all sync.WaitGroup
		won := make(chan bool, len(clients))
		for _, client := range clients {
			all.Go(func() {
				_, err := client.OpenWriter(t.Context(), name, btrlog.WriterOptions{IfSilentFor: time.Hour})
				if err == nil {
					won <- true
				} else if !errors.Is(err, btrlog.ErrWriterActive) {
					t.Error(err)
				}
			})
		}
		all.Wait()
		if d := silenceOf(t, r); len(won) != 1 || d > time.Hour {
			t.Fatalf("%d standbys won, and the silence is %v", len(won), d)
		}
	}
}

func TestSilenceFollowsMovesAndDeletion(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	w, r := watched(c)
	c.Start("n4")
	if err := w.Reopen(t.Context(), btrlog.ReopenOptions{Nodes: []string{"n4"}}); err != nil {
		t.Fatal(err)
	}
	breaksSilence(t, r, w.Heartbeat)
	wait.For(t, "polls make no request to the object store", func() bool {
		before := c.Store.Requests.Load()
		breaksSilence(t, r, w.Heartbeat)
		return c.Store.Requests.Load() == before
	})
	if err := c.Client().Delete(t.Context(), "orders"); err != nil {
		t.Fatal(err)
	}
	if _, err := r.WriterSilence(t.Context()); !errors.Is(err, btrlog.ErrNotFound) {
		t.Fatalf("after the deletion: %v", err)
	}
}

func TestSilenceEndsWithoutUDP(t *testing.T) {
	t.Parallel()
	c, faults := newClusterWithFaultyPaths(t)
	w, r := watched(c)
	faults.most.Store(0)
	breaksSilence(t, r, w.Heartbeat)
}

func TestHeartbeatWritesAndAllocatesNothing(t *testing.T) {
	c := cluster.New(t, "n1", "n2", "n3")
	w, r := watched(c)
	cluster.Fill(t, w, 1)
	commits := func() (n uint64) {
		for _, s := range c.Nodes["n1"].Status().Detail {
			n += s.Core.Commits
		}
		return n
	}
	wait.For(t, "heartbeats cause no commit", func() bool {
		before := commits()
		breaksSilence(t, r, w.Heartbeat)
		return commits() == before
	})
	wait.For(t, "heartbeats do not allocate", func() bool { return testing.AllocsPerRun(50, w.Heartbeat) == 0 })
}
