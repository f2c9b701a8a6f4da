package kafka

import (
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"golang.org/x/sync/errgroup"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/group"
	"github.com/btrlog/btrlog/integrations/kafka/internal/partition"
)

// leader is a log that this gateway has opened, or is opening, in one term. Logs are opened at
// their first use.
type leader[T any] struct {
	session *catalog.Session
	slot    int
	term    int32

	// waitUntil ends the wait of a request, whose other partitions may be open.
	waitUntil time.Time
	opened    chan struct{} // closed when the rest is set
	writer    *btrlog.Writer
	value     T
	err       error
	retry     time.Time // after a failure
}

// current reports whether the term goes on. After a confirmation of the session, that is certain.
func (l *leader[T]) current() bool { return l.session.Term(l.slot) == l.term }

func (l *leader[T]) isOpened() bool {
	select {
	case <-l.opened:
		return true
	default:
		return false
	}
}

func (l *leader[T]) ended() bool {
	return !l.current() || l.isOpened() &&
		(l.err != nil && time.Now().After(l.retry) || l.err == nil && l.writer.Err() != nil)
}

func (l *leader[T]) await(ctx context.Context) error {
	select {
	case <-l.opened:
	case <-ctx.Done():
	}
	if !l.isOpened() {
		return ctx.Err()
	}
	return l.err
}

func (l *leader[T]) close(ctx context.Context) {
	if <-l.opened; l.err == nil {
		_ = l.writer.Close(ctx) // whoever waits for a record hears of a failure
	}
}

// leaders has partitions, or shards of groups, whose topic is zero.
type leaders[T any] struct {
	mu  sync.Mutex
	all map[group.Partition]*leader[T]
}

type opener[T any] struct {
	slot int
	name func(int) string
	load func(w *btrlog.Writer, r *btrlog.Reader, term int32) (T, error)
}

// get returns nil unless this gateway has the slot. It does not wait for the open.
func (ls *leaders[T]) get(g *gateway, key group.Partition, o opener[T]) *leader[T] {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	old, session := ls.all[key], g.session.Load()
	if old != nil && !old.ended() {
		return old
	}
	l := &leader[T]{session: session, slot: o.slot, term: session.Term(o.slot), opened: make(chan struct{})}
	if l.term < 0 {
		return nil
	}
	if ls.all == nil {
		ls.all = map[group.Partition]*leader[T]{}
	}
	ls.all[key], l.waitUntil = l, time.Now().Add(patience/3)
	if old != nil && old.isOpened() && old.err != nil {
		l.waitUntil = time.Now().Add(300 * time.Millisecond)
	}
	go func() {
		defer close(l.opened)
		if old != nil {
			old.close(g.ctx)
		}
		if l.err = l.open(g, o.name(int(key.Index)), o); l.err != nil && l.current() {
			l.retry = time.Now().Add(200 * time.Millisecond)
			g.warn("cannot open a log", l.err)
		}
	}()
	return l
}

// open confirms the session after it has fenced. A gateway that was frozen may take a log from its
// successor, but it then writes nothing, so the successor's state stays true.
func (l *leader[T]) open(g *gateway, log string, o opener[T]) error {
	g.opening <- struct{}{}
	defer func() { <-g.opening }()
	r, err := g.client.OpenReader(g.ctx, log)
	if err != nil {
		return err
	}
	if l.session.Renew(g.ctx) != nil || !l.current() {
		return kerr.NotLeaderForPartition
	}
	if l.writer, err = g.client.OpenWriter(g.ctx, log, btrlog.WriterOptions{}); err != nil {
		return err
	}
	if l.session.Confirm(g.ctx) != nil || !l.current() {
		err = kerr.NotLeaderForPartition
	} else {
		l.value, err = o.load(l.writer, r, l.term)
	}
	if err != nil {
		_ = l.writer.Close(g.ctx) // it has no records
	}
	return err
}

// release closes the logs whose term has ended, or whose topic is gone.
func (ls *leaders[T]) release(ctx context.Context, c *catalog.Catalog) {
	var gone []*leader[T]
	ls.mu.Lock()
	for key, l := range ls.all {
		if !l.current() || key.Topic != [16]byte{} && c.View().ByID[key.Topic] == nil {
			delete(ls.all, key)
			gone = append(gone, l)
		}
	}
	ls.mu.Unlock()
	inParallel(len(gone), func(i int) { gone[i].close(ctx) })
}

func (g *gateway) release(ctx context.Context) {
	g.shards.release(ctx, g.catalog)
	g.partitions.release(ctx, g.catalog)
}

func inParallel(n int, work func(int)) {
	if n == 1 {
		work(0)
		return
	}
	var all errgroup.Group
	all.SetLimit(16)
	for i := range n {
		all.Go(func() error { work(i); return nil })
	}
	_ = all.Wait() // no function fails
}

func (g *gateway) partition(t *catalog.Topic, index int32) *leader[*partition.Partition] {
	load := func(w *btrlog.Writer, r *btrlog.Reader, term int32) (*partition.Partition, error) {
		return partition.Open(g.ctx, g.client, w, r, term)
	}
	return g.partitions.get(g, group.Partition{Topic: t.ID, Index: index},
		opener[*partition.Partition]{t.Slot(index), t.Log, load})
}

func (g *gateway) shard(index int) *leader[*group.Shard] {
	load := func(w *btrlog.Writer, r *btrlog.Reader, _ int32) (*group.Shard, error) {
		return group.Open(g.ctx, g.client, w, r)
	}
	return g.shards.get(g, group.Partition{Index: int32(index)}, opener[*group.Shard]{index, g.catalog.GroupLog, load})
}
