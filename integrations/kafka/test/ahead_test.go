package test

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/btrlog/btrlog/integrations/kafka"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore"
)

// archiveReads counts the reads of archived segments.
type archiveReads struct {
	objstore.Store
	count atomic.Int64
}

func (s *archiveReads) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, objstore.Info, error) {
	if strings.Contains(key, "arch/") {
		s.count.Add(1)
	}
	return s.Store.Get(ctx, key, r)
}

func TestLaggingConsumersDoNotWaitForTheStoreInEachFetch(t *testing.T) {
	t.Parallel()
	const topics, batches, size, fetchBytes = 10, 20, 100 << 10, 256 << 10
	nodes := cluster.New(t, cluster.Three...)
	store := &archiveReads{Store: nodes.Store.Store}
	nodes.Store.Store = store
	l := startOn(nodes, kafka.Config{})
	value := func(offset int64) string { return fmt.Sprint(offset, strings.Repeat("x", size)) }
	name := func(topic int) string { return fmt.Sprint("t", topic) }
	for topic := range topics {
		l.create(name(topic), 1)
		for offset := range int64(batches) {
			l.produce(name(topic), batchOf(value(offset)))
		}
	}
	l.restart()
	var next int64
	fetchAll := func() {
		for topic := range topics {
			got, _ := records(l.fetch(name(topic), next, fetchBytes), 0)
			if len(got) != 2 {
				t.Fatalf("a fetch at offset %d has %d records, want the 2 that fit", next, len(got))
			}
			for i, r := range got {
				if want := next + int64(i); r.offset != want || r.value != value(want) {
					t.Fatalf("at offset %d, a fetch has the wrong record %d", want, r.offset)
				}
			}
		}
		next += 2
	}
	fetchAll()
	fetchAll() // it continues the first
	// A load may still be sending its few requests.
	before := store.count.Load()
	for next < batches-4 {
		fetchAll()
	}
	if reads := store.count.Load() - before; reads > 5 {
		t.Errorf("further fetches have read the archive %d times", reads)
	}

	l.ask(deleteRecords(name(0), next+2))
	code(t, "fetching deleted records that were read ahead", l.fetch(name(0), next, fetchBytes).ErrorCode,
		kerr.OffsetOutOfRange)
}
