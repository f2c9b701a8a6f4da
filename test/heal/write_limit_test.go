package heal_test

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// The store allows one write a second to an object: to a log's, a node's, and the healer's lease.
func TestHealingUnderAWriteLimit(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := newHealingCluster(t, time.Hour)
		store := c.LimitWrites()
		store.Lifted.Store(true) // the self-test of a node would take ten seconds
		for _, name := range []string{"a1", "b1", "c1", "c2"} {
			c.Start(name)
		}
		store.Lifted.Store(false)
		client := c.Client()
		c.Create(client, "orders", btrlog.LogOptions{Nodes: []string{"a1", "b1", "c1"}})

		var writers [2]*btrlog.Writer
		var racing sync.WaitGroup
		for i := range writers {
			rival := c.Client()
			racing.Go(func() {
				var err error
				writers[i], err = rival.OpenWriter(cluster.Patient(t), "orders", btrlog.WriterOptions{})
				if err != nil && !errors.Is(err, btrlog.ErrFenced) {
					t.Error(err)
				}
			})
		}
		racing.Wait()
		w := writers[0]
		if w == nil || writers[1] != nil && writers[1].Info().Epoch > w.Info().Epoch {
			w = writers[1]
		}
		if w == nil {
			t.Fatal("both takeovers lost")
		}
		cluster.Fill(t, w, 10)

		stop := writeOn(t, w)
		drain(c, "c1")
		awaitNodes(t, client, "orders", "a1 b1 c2")
		cluster.Check(t, c.Reader(client, "orders"), 1, stop())

		old := leader(c)
		c.Stop(old)
		wait.For(t, "another node to lead", func() bool { return leader(c) != old })
		if store.Refused.Load() == 0 {
			t.Error("the limit was never met")
		}
	})
}
