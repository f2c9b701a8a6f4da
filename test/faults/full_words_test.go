package faults_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// lateReplies holds back the replies of a batch until the channel that it receives is closed.
type lateReplies chan chan struct{}

func (l lateReplies) Batch(_, messages, _ int, _ time.Duration) {
	if messages == 0 {
		return
	}
	select {
	case resume := <-l:
		<-resume
	default:
	}
}

// A full node answers every append, so it is not silent just because one more is on its way.
func TestFullNodesAreNotCalledSilent(t *testing.T) {
	t.Parallel()
	c := cluster.New(t)
	slow := make(lateReplies)
	c.Configure = func(cfg *node.Config) {
		cfg.Shards = 1
		cfg.SegmentBytes = 1 << 20
		cfg.DiskBudgetBytes = 4 << 20
		if cfg.ID == "n3" {
			cfg.Observer = slow
		}
	}
	for _, n := range cluster.Three {
		c.Start(n)
	}
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{SegmentBytes: 256 << 10})
	c.NodeStore.ArchiveDown.Store(true)
	w := c.Writer(client, "orders")
	var last btrlog.LSN
	fill := func() { // until the window is full
		for range 150 {
			lsn, err := w.TryAppend(make([]byte, 50_000))
			if err != nil {
				return
			}
			last = lsn
		}
	}
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	says := func() string { return fmt.Sprint(w.Sync(cancelled, last)) }
	wait.For(t, "the nodes to be full", func() bool {
		fill()
		return strings.Contains(says(), "n3: no-space")
	})
	wait.Until(t, wait.Patience, func() string {
		for range 3 {
			fill()
			resume := make(chan struct{})
			select {
			case slow <- resume: // n3 owes a reply now
			case <-time.After(5 * time.Second):
				return "a message to n3"
			}
			e := says()
			close(resume)
			if !strings.Contains(e, "n3: no-space") || strings.Contains(e, "no answer") {
				return "an error that names full nodes, not: " + e
			}
		}
		return ""
	})

	c.Stop("n3")
	wait.For(t, "a stopped node to be called silent", func() bool {
		fill()
		return strings.Contains(says(), "no answer from n3")
	})
}
