package meta

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/memory"
)

// crowd answers a read only when so many are under way, so that a reader that asks for fewer waits
// for ever.
type crowd struct {
	objstore.Store
	want    int64
	present atomic.Int64
	most    atomic.Int64
	open    chan struct{}
}

func (s *crowd) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, objstore.Info, error) {
	n := s.present.Add(1)
	defer s.present.Add(-1)
	for most := s.most.Load(); n > most && !s.most.CompareAndSwap(most, n); most = s.most.Load() {
	}
	if n == s.want {
		select {
		case <-s.open:
		default:
			close(s.open)
		}
	}
	select {
	case <-s.open:
		return s.Store.Get(ctx, key, r)
	case <-ctx.Done():
		return nil, objstore.Info{}, ctx.Err()
	}
}

// Logs reads many records at the same time, no more than it may, and yields them in order.
func TestLogsReadsAhead(t *testing.T) {
	const ahead, logs = 8, 50
	store := memory.New(memory.Options{})
	cfg := testConfig(1, func(ctx context.Context, _ time.Duration) error { return ctx.Err() })
	writer, err := New(store, cfg)
	if err != nil {
		t.Fatal(err)
	}
	for i := range logs {
		n := testNode(protocol.NodeID(fmt.Sprintf("n%02d", i)), protocol.Incarnation(i+1))
		if _, err := writer.RegisterNode(t.Context(), Registration{Node: n}); err != nil {
			t.Fatal(err)
		}
	}
	slow := &crowd{Store: store, want: ahead, open: make(chan struct{})}
	cfg.Ahead = ahead
	c, err := New(slow, cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	i := 0
	for n, err := range c.Nodes(ctx) {
		if err != nil {
			t.Fatal(err)
		}
		if want := fmt.Sprintf("n%02d", i); string(n.Record.ID) != want {
			t.Fatalf("node %q is yielded where %q belongs", n.Record.ID, want)
		}
		i++
	}
	if i != logs || slow.most.Load() > ahead+1 {
		t.Fatalf("%d of %d nodes, %d reads at the same time", i, logs, slow.most.Load())
	}
	for range c.Nodes(ctx) {
		break // the rest is given up
	}
	if n := slow.present.Load(); n != 0 {
		t.Fatalf("%d reads are left behind", n)
	}
	ended, end := context.WithCancel(t.Context())
	end()
	last := error(nil)
	for _, err := range c.Nodes(ended) {
		last = err
	}
	if !errors.Is(last, ErrUnavailable) {
		t.Fatalf("a listing that was given up ends with %v", last)
	}
}
