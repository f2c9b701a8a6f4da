package test

import (
	"context"
	"io"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore"
)

// hanging answers no read while it is down.
type hanging struct {
	objstore.Store
	down atomic.Bool
}

func (s *hanging) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, objstore.Info, error) {
	if s.down.Load() {
		<-ctx.Done()
	}
	return s.Store.Get(ctx, key, r)
}

func TestOpenPartitionsOutlastAHangingStore(t *testing.T) {
	t.Parallel()
	nodes := cluster.New(t, cluster.Three...)
	store := &hanging{Store: nodes.Store.Store}
	nodes.Store.Store = store
	l := startOn(nodes, kafka.Config{})
	l.create("open", 1)
	l.create("closed", 1)
	for range 400 {
		l.produce("open", batchOf(strings.Repeat("x", 99)))
	}
	for _, offset := range []int64{0, 10, 20, 30, 40, 50, 399} {
		l.fetch("open", offset, 1)
	}
	store.down.Store(true)
	defer store.down.Store(false)
	both := fetch("closed", 0, 999)
	both.Topics = append(both.Topics, fetch("open", l.produce("open", batchOf("new")), 999).Topics...)
	r := l.ask(both).(*kmsg.FetchResponse)
	code(t, "fetching a partition that must be opened", r.Topics[0].Partitions[0].ErrorCode, kerr.KafkaStorageError)
	got, _ := records(&r.Topics[1].Partitions[0], 0)
	equal(t, "the records of the open partition in the same fetch", got, []record{{offset: 400, value: "new"}})
	code(t, "the next fetch of the first lagging consumer", l.fetch("open", 1, 1).ErrorCode, nil)
}

func TestGatewaysAgreeOnAStoreWithOneWriteASecond(t *testing.T) {
	t.Parallel()
	nodes := cluster.New(t)
	store := nodes.LimitWrites()
	store.Lifted.Store(true)
	for _, name := range cluster.Three {
		nodes.Start(name)
	}
	first := startOn(nodes, kafka.Config{})
	first.create("spread", 20)
	for id := range int32(3) {
		startOn(nodes, kafka.Config{ID: id + 1})
	}
	store.Lifted.Store(false)
	defer store.Lifted.Store(true)
	startOn(nodes, kafka.Config{ID: 4}).create("t", 1)
	first.awaitLeaders(5)
	t.Log(store.Refused.Load(), "writes were refused")
}
