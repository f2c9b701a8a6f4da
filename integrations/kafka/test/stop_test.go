package test

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/btrlog/btrlog/integrations/kafka"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
)

// slowCatalog holds up each takeover of the catalog's log, from isSlow until resume.
type slowCatalog struct {
	objstore.Store
	isSlow, isHolding atomic.Bool
	resume            chan struct{}
}

func (s *slowCatalog) Put(
	ctx context.Context, key string, body []byte, meta map[string]string, cond objstore.Condition,
) (objstore.Info, error) {
	if s.isSlow.Load() && strings.Contains(key, "kafka-catalog") {
		s.isHolding.Store(true)
		select {
		case <-s.resume:
		case <-ctx.Done():
		}
	}
	return s.Store.Put(ctx, key, body, meta, cond)
}

func TestAGatewayServesUntilItHasHandedOver(t *testing.T) {
	t.Parallel()
	nodes := cluster.New(t, cluster.Three...)
	store := &slowCatalog{Store: nodes.Store.Store, resume: make(chan struct{})}
	nodes.Store.Store = store
	leaving := startOn(nodes, kafka.Config{})
	staying := startOn(nodes, kafka.Config{ID: 1})
	staying.create("spread", 2)
	staying.awaitLeaders(2)
	var topic string // of one partition, which the first gateway leads
	wait.For(t, "a topic for the first gateway", func() bool {
		topic += "t"
		staying.create(topic, 1) // this takes the catalog's log from the other too
		return staying.describe(topic).Partitions[0].Leader == 0
	})
	wait.For(t, "the news of the topic", func() bool { return leaving.describe(topic).ErrorCode == 0 })
	leaving.produce(topic, batchOf("before"))
	staying.create("last", 1)

	store.isSlow.Store(true)
	var stopping sync.WaitGroup
	stopping.Go(leaving.stop)
	wait.For(t, "the handover has begun", store.isHolding.Load)
	leaving.produce(topic, batchOf("meanwhile"))
	dial(t, leaving.cfg.Listen).produce(topic, batchOf("on a new connection"))
	close(store.resume)
	stopping.Wait()

	wait.For(t, "the new leader", func() bool { return staying.describe(topic).Partitions[0].Leader == 1 })
	equal(t, "the records", len(staying.readAll(topic)), 3)
}
