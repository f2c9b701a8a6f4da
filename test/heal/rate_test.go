package heal_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

// The store stalls, so moves that began at an even pace all swap when it recovers.
func TestHealRateBoundsEverySecond(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		const rate, logs = 8, 7
		c := newHealingCluster(t, time.Hour)
		store, usual := &gatedStore{Store: c.NodeStore.Store}, c.Configure
		c.NodeStore.Store = store
		c.Configure = func(cfg *node.Config) { usual(cfg); cfg.Heal.SwapsPerSecond = rate }
		c.Start("n1")
		c.Start("n2")
		client := c.Client()
		for i := range logs {
			c.Create(client, fmt.Sprint("log", i), btrlog.LogOptions{Replicas: 1, WriteQuorum: 1,
				Nodes: []string{"n1"}})
		}
		var mu sync.Mutex
		var swaps []time.Time
		var arrived atomic.Int32
		stalled, recovers := context.WithCancel(t.Context())
		defer recovers()
		note := func(key string) {
			if strings.HasPrefix(key, "logs/") {
				switch arrived.Add(1) {
				case 1:
					time.AfterFunc(1500*time.Millisecond, recovers)
				case rate/2 + 1: // a correct healer never sends that many
					recovers()
				}
				<-stalled.Done()
				mu.Lock()
				defer mu.Unlock()
				swaps = append(swaps, time.Now())
			}
		}
		store.holds.Store(&note)
		drain(c, "n1")
		mu.Lock()
		defer mu.Unlock()
		if len(swaps) < 2*logs {
			t.Fatalf("%d moves took only %d swaps", logs, len(swaps))
		}
		for i, at := range swaps[rate:] {
			if within := at.Sub(swaps[i]); within < time.Second {
				t.Fatalf("%d swaps came within %v", rate+1, within)
			}
		}
	})
}
