package test

import (
	"context"
	"fmt"
	"io"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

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

// meeting holds back the reads of archived segments until so many logs have begun one.
type meeting struct {
	objstore.Store
	mu       sync.Mutex
	expected int
	logs     map[string]bool
	complete chan struct{} // nil until it begins
}

func (m *meeting) begin(logs int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.expected, m.logs, m.complete = logs, map[string]bool{}, make(chan struct{})
}

func (m *meeting) join(log string) <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.complete != nil && !m.logs[log] {
		m.logs[log] = true
		if len(m.logs) == m.expected {
			close(m.complete)
		}
	}
	return m.complete
}

func (m *meeting) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, objstore.Info, error) {
	if strings.Contains(key, "arch/") {
		if complete := m.join(path.Dir(path.Dir(key))); complete != nil {
			select {
			case <-complete:
			case <-ctx.Done():
			}
		}
	}
	return m.Store.Get(ctx, key, r)
}

func TestTheFirstFetchReadsAllItsPartitionsAtOnce(t *testing.T) {
	t.Parallel()
	const topics, batches, size = 3, 300, 4 << 10 // too many batches to remember their places
	nodes := cluster.New(t, cluster.Three...)
	store := &meeting{Store: nodes.Store.Store}
	nodes.Store.Store = store
	l := startOn(nodes, kafka.Config{})
	request := fetch("", 0, 16<<20)
	request.Topics = nil
	for topic := range topics {
		name := fmt.Sprint("t", topic)
		l.create(name, 1)
		for range batches {
			l.produce(name, batchOf(strings.Repeat("x", size)))
		}
		request.Topics = append(request.Topics, fetch(name, 0, 256<<10).Topics...)
	}
	l.restart()
	for _, topic := range request.Topics {
		l.offset(topic.Topic, latest) // it opens the partition, whose old records are then archived
	}
	client := nodes.Client()
	for log, err := range client.Logs(t.Context(), "") {
		cluster.Must(t, err)
		if log.Options.Positions { // it is a partition's
			reader := nodes.Reader(client, log.Name)
			cluster.Must(t, reader.AwaitArchived(cluster.Patient(t), reader.Committed()))
		}
	}

	store.begin(topics)
	for _, topic := range l.ask(request).(*kmsg.FetchResponse).Topics {
		code(t, "fetching "+topic.Topic, topic.Partitions[0].ErrorCode, nil)
		if got, _ := records(&topic.Partitions[0], 0); len(got) < 60 || got[0].offset != 0 {
			t.Errorf("%s has %d records, want all that fit", topic.Topic, len(got))
		}
	}
	select {
	case <-store.complete:
	default:
		t.Error("the partitions have not all read the archive")
	}
}
