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

func TestALaggingConsumerDoesNotWaitForTheStoreInEachFetch(t *testing.T) {
	t.Parallel()
	const batches, size, fetchBytes = 40, 100 << 10, 256 << 10
	nodes := cluster.New(t, cluster.Three...)
	store := &archiveReads{Store: nodes.Store.Store}
	nodes.Store.Store = store
	l := startOn(nodes, kafka.Config{})
	l.create("t", 1)
	value := func(offset int64) string { return fmt.Sprint(offset, strings.Repeat("x", size)) }
	for offset := range int64(batches) {
		l.produce("t", batchOf(value(offset)))
	}
	l.restart()
	var next int64
	fetch := func() {
		got, _ := records(l.fetch("t", next, fetchBytes), 0)
		if len(got) != 2 {
			t.Fatalf("a fetch at offset %d has %d records, want the 2 that fit", next, len(got))
		}
		for _, r := range got {
			if r.offset != next || r.value != value(next) {
				t.Fatalf("at offset %d, a fetch has the wrong record %d", next, r.offset)
			}
			next++
		}
	}
	fetch()
	fetch() // it continues the first
	before := store.count.Load()
	for next < batches/2 {
		fetch()
	}
	equal(t, "the reads of the archive for further fetches", store.count.Load()-before, 0)

	l.ask(deleteRecords("t", next+2))
	code(t, "fetching deleted records that were read ahead", l.fetch("t", next, fetchBytes).ErrorCode,
		kerr.OffsetOutOfRange)
}
