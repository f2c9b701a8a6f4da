package heal_test

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
)

// The store stalls, so moves that began at an even pace all swap when it recovers.
func TestHealRateBoundsEverySecond(t *testing.T) {
	t.Parallel()
	const rate, logs = 8, 7
	c := newHealingCluster(t, time.Hour)
	store, usual := &gatedStore{Store: c.NodeStore.Store}, c.Configure
	c.NodeStore.Store = store
	c.Configure = func(cfg *node.Config) { usual(cfg); cfg.Heal.SwapsPerSecond = rate }
	c.Start("n1")
	c.Start("n2")
	client := c.Client()
	for i := range logs {
		c.Create(client, fmt.Sprint("log", i), btrlog.LogOptions{Replicas: 1, WriteQuorum: 1, Nodes: []string{"n1"}})
	}
	var mu sync.Mutex
	var swaps []time.Time
	var arrived atomic.Int32
	tooMany := make(chan struct{})
	stall := sync.OnceFunc(func() {
		select {
		case <-tooMany:
		case <-time.After(1500 * time.Millisecond): // a correct healer never sends that many
		}
	})
	note := func(key string) {
		if strings.HasPrefix(key, "logs/") {
			if arrived.Add(1) == rate/2+1 {
				close(tooMany)
			}
			stall()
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
}
