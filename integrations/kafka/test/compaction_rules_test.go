package test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
)

// eager is a setting with which each pass compacts all records.
const eager = "max.compaction.lag.ms=1"

// later moves a batch's timestamps, which decide when a segment ends.
func later(millis int64, b kmsg.RecordBatch) kmsg.RecordBatch {
	b.FirstTimestamp += millis
	return b
}

// awaitMarker waits until a pass of maintenance has compacted a topic that is only there for that.
func (w *wire) awaitMarker() {
	w.t.Helper()
	if w.describe("marker").ErrorCode != 0 {
		w.create("marker", 1, "cleanup.policy=compact", eager)
	}
	w.produce("marker", batchOf("k=old", "k=new"))
	wait.For(w.t, "a pass", func() bool { return len(w.readAll("marker")) == 1 })
}

// awaitPass returns when a whole pass has run since the call. Each visits the marker once.
func (w *wire) awaitPass() {
	w.t.Helper()
	for range 3 {
		w.awaitMarker()
	}
}

func TestCompactionSparesTheActiveSegment(t *testing.T) {
	l := startLocal(t)
	l.create("usual", 1, "cleanup.policy=compact")
	l.create("by-time", 1, "cleanup.policy=compact", "segment.ms=1000")
	l.create("by-size", 1, "cleanup.policy=compact", "segment.bytes=250")
	for _, topic := range []string{"usual", "by-time", "by-size"} {
		for i := range int64(5) {
			l.produce(topic, later(400*i, batchOf(fmt.Sprint("k=", i))))
		}
	}
	l.restart() // the segments must come back from the log
	l.awaitPass()
	equal(t, "the records with the default settings", len(l.readAll("usual")), 5)
	want := []record{
		{offset: 2, key: "k", value: "2"},
		{offset: 3, key: "k", value: "3"},
		{offset: 4, key: "k", value: "4"},
	}
	equal(t, "the records after a segment has ended by time", l.readAll("by-time"), want)
	equal(t, "the records after a segment has ended by size", l.readAll("by-size"), want)
}

func TestTheLastOffsetKeepsItsRecord(t *testing.T) {
	l := startLocal(t)
	l.create("t", 1, "cleanup.policy=compact", "delete.retention.ms=0", eager)
	l.produce("t", batchOf("a=1", "b=1", "a=", "b="))
	l.awaitPass()
	l.awaitPass()
	equal(t, "the records after the tombstones have expired", l.readAll("t"), []record{{offset: 3, key: "b"}})
	l.produce("t", batchOf("c=1"))
	want := []record{{offset: 4, key: "c", value: "1"}}
	wait.For(t, "the last tombstone's expiry", func() bool { return slices.Equal(l.readAll("t"), want) })
	got, _ := records(l.fetch("t", 0, 1), 0)
	equal(t, "the records of the smallest fetch, which must pass the empty batches", got, want)
}

// weighing adds up the bytes of the chunks that are written.
type weighing struct {
	objstore.Store
	bytes atomic.Int64
}

func (s *weighing) Put(
	ctx context.Context, key string, body []byte, metadata map[string]string, c objstore.Condition,
) (objstore.Info, error) {
	if strings.HasPrefix(key, "kafka/") {
		s.bytes.Add(int64(len(body)))
	}
	return s.Store.Put(ctx, key, body, metadata, c)
}

// Each round closes a segment with a delete, and waits for a pass. A tombstone stays for a few.
func TestCompactionWritesInProportionToWhatIsProduced(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		ratio string
		// The deletes choose among these keys. Those below 6,000 have values.
		first, keys int
	}{
		"new keys":                      {ratio: "0.5", first: 6000, keys: 1000},
		"new keys, compacted each time": {ratio: "0", first: 6000, keys: 1000},
		"old keys":                      {ratio: "0.5", keys: 6000},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodes := cluster.NewForLargeRecords(t)
			store := &weighing{Store: nodes.Store.Store}
			nodes.Store.Store = store
			l := startOn(nodes, kafka.Config{MaintainEvery: 10 * time.Millisecond})
			l.create("t", 1, "cleanup.policy=compact", "segment.ms=1000", "delete.retention.ms=500",
				"min.cleanable.dirty.ratio="+c.ratio)
			var produced int
			send := func(second int64, records ...string) {
				req := produce("t", later(1000*second, batchOf(records...)))
				_, failure := l.produced(l.ask(req))
				code(t, "producing", failure, nil)
				produced += len(req.Topics[0].Partitions[0].Records)
			}
			for i := range 60 {
				var values []string
				for j := range 100 {
					values = append(values, fmt.Sprint(100*i+j, "=", strings.Repeat("x", 1000)))
				}
				send(0, append(values, "early=")...)
			}
			random := rand.New(rand.NewPCG(*seed, 0))
			for round := range int64(100) {
				send(2*round+2, fmt.Sprint(c.first+random.IntN(c.keys), "="))
				send(2*round+2, "live=1")
				l.awaitMarker()
			}
			ratio := float64(store.bytes.Load()) / float64(produced)
			t.Logf("compaction wrote %.2f bytes for each of %d", ratio, produced)
			if ratio > 4 {
				t.Errorf("compaction wrote %.2f bytes for each that was produced; want at most 4", ratio)
			}
			// A tombstone's time begins when it is compacted. So none may be left before the
			// segments that are still dirty, each of which ends with a value of "live".
			wait.For(t, "the tombstones' expiry", func() bool {
				all := l.readAll("t")
				dirty := slices.IndexFunc(all, func(r record) bool { return r.key == "live" })
				return !slices.ContainsFunc(all[:dirty-1], func(r record) bool { return r.value == "" })
			})
		})
	}
}
