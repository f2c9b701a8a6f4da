package timed_test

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

func TestSilenceEndsWithActivity(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, "n1", "n2", "n3")
		w, r := cluster.Watched(c)
		cluster.BreaksSilence(t, r, w.Heartbeat)
		c.Stop("n1")
		cluster.BreaksSilence(t, r, func() { cluster.Fill(t, w, 1) })
		cluster.BreaksSilence(t, r, w.Heartbeat) // although the writer keeps retransmitting to n1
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
		if d := cluster.SilenceOf(t, r); d > time.Since(began) {
			t.Fatalf("nodes report %v of silence %v after their start", d, time.Since(began))
		}
	})
}

func TestSilenceIsRequiredForOpen(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, "n1", "n2", "n3")
		w, r := cluster.Watched(c)
		standby, swaps := c.Client(), c.Store.Swaps.Load()
		_, err := standby.OpenWriter(t.Context(), "orders", btrlog.WriterOptions{IfSilentFor: time.Hour})
		var e *btrlog.Error
		if !errors.As(err, &e) || e.Kind != btrlog.ErrWriterActive || !e.Retryable || e.Unknown ||
			!strings.Contains(err.Error(), "primary") || c.Store.Swaps.Load() != swaps {
			t.Fatalf("open of an active log: %v", err)
		}
		last := cluster.Fill(t, w, 3)
		cluster.AwaitSilence(t, r, cluster.Quiet)
		wait.For(t, "the standby takes over", func() bool {
			next, err := standby.OpenWriter(t.Context(), "orders", btrlog.WriterOptions{IfSilentFor: cluster.Quiet})
			return err == nil && next.Committed() == last
		})
		wait.For(t, "heartbeats reveal the takeover", func() bool {
			w.Heartbeat()
			return errors.Is(w.Err(), btrlog.ErrFenced)
		})
		w.Heartbeat()
	})
}

func TestSilenceLetsOneStandbyWin(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, "n1", "n2", "n3")
		clients := []*btrlog.Client{c.Client(), c.Client(), c.Client(), c.Client()}
		for round := range 10 {
			name := fmt.Sprint("log", round)
			c.Create(clients[0], name, btrlog.LogOptions{})
			r := c.Reader(clients[0], name)
			if d := cluster.SilenceOf(t, r); d < 1000*time.Hour {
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
			if d := cluster.SilenceOf(t, r); len(won) != 1 || d > time.Hour {
				t.Fatalf("%d standbys won, and the silence is %v", len(won), d)
			}
		}
	})
}

func TestSilenceFollowsMovesAndDeletion(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, "n1", "n2", "n3")
		w, r := cluster.Watched(c)
		c.Start("n4")
		if err := w.Reopen(t.Context(), btrlog.ReopenOptions{Nodes: []string{"n4"}}); err != nil {
			t.Fatal(err)
		}
		cluster.BreaksSilence(t, r, w.Heartbeat)
		wait.For(t, "polls make no request to the object store", func() bool {
			before := c.Store.Requests.Load()
			cluster.BreaksSilence(t, r, w.Heartbeat)
			return c.Store.Requests.Load() == before
		})
		if err := c.Client().Delete(t.Context(), "orders"); err != nil {
			t.Fatal(err)
		}
		if _, err := r.WriterSilence(t.Context()); !errors.Is(err, btrlog.ErrNotFound) {
			t.Fatalf("after the deletion: %v", err)
		}
	})
}
