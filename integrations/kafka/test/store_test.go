package test

import (
	"context"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka"
	"github.com/btrlog/btrlog/internal/node"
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
	code(t, "the fetch of a new lagging consumer", l.fetch("open", 77, 1).ErrorCode, nil)
	code(t, "an old client's fetch of the closed partition", l.fetchAs(4, "closed").ErrorCode,
		kerr.NotLeaderForPartition)
	offsets := l.ask(committed("g", "open")).(*kmsg.OffsetFetchResponse)
	code(t, "OffsetFetch from a shard that cannot be opened", offsets.ErrorCode, kerr.NotCoordinator)
}

func (w *wire) fetchAs(version int16, topic string) kmsg.FetchResponseTopicPartition {
	req := fetch(topic, 0, 999)
	req.Version = version
	return w.ask(req).(*kmsg.FetchResponse).Topics[0].Partitions[0]
}

func TestConsumersGoOnWhileTheStoreIsDownAndTheNodesAreFull(t *testing.T) {
	t.Parallel()
	nodes := cluster.New(t)
	nodes.Configure = func(cfg *node.Config) {
		cfg.Shards = 1
		cfg.SegmentBytes = 1 << 20
		cfg.DiskBudgetBytes = 8 << 20
	}
	for _, name := range cluster.Three {
		nodes.Start(name)
	}
	store := &hanging{Store: nodes.Store.Store}
	nodes.Store.Store = store
	l := startOn(nodes, kafka.Config{})
	l.create("t", 1)
	l.produce("t", batchOf("first"))
	joining := join("g", "")
	joining.SessionTimeoutMillis = 6000
	member := l.ask(joining).(*kmsg.JoinGroupResponse)
	l.ask(assign("g", member.MemberID, member.Generation))

	nodes.NodeStore.ArchiveDown.Store(true)
	store.down.Store(true)
	defer store.down.Store(false)
	defer nodes.NodeStore.ArchiveDown.Store(false)
	producer := dial(t, l.cfg.Listen)
	acknowledged := 1
	for full := false; !full; {
		code(t, "a heartbeat while the nodes fill", l.heartbeat(member), nil)
		req := produce("t", batchOf(strings.Repeat("x", 10_000)))
		req.TimeoutMillis = 1000
		if _, failure := producer.produced(producer.ask(req)); failure == 0 {
			acknowledged++
		}
		full = !slices.ContainsFunc(cluster.Three, func(name string) bool {
			return !nodes.Nodes[name].Status().Detail[0].Core.Full
		})
	}

	// The commits outlast the member's session, and the time after which a gateway hangs up.
	offset := commit("g", "t", 1, "")
	offset.MemberID = member.MemberID
	offset.Generation = member.Generation
	for began := time.Now(); time.Since(began) < 8*time.Second; {
		if failure := errorOf(l.commit(offset)); !kerr.IsRetriable(failure) {
			t.Fatalf("a commit on full nodes got %v; want an error after which the consumer tries again", failure)
		}
		code(t, "a heartbeat on full nodes", l.heartbeat(member), nil)
	}
	consumer := dial(t, l.cfg.Listen)
	code(t, "a new consumer's metadata", consumer.describe("t").ErrorCode, nil)
	code(t, "its question for the end", consumer.offset("t", latest).ErrorCode, nil)
	code(t, "a fetch from the middle", consumer.fetch("t", 100, 1).ErrorCode, nil)
	if got := len(consumer.readAll("t")); got < acknowledged {
		t.Fatalf("the consumer got %d records; want the %d that were acknowledged", got, acknowledged)
	}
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
