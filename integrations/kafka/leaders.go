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
// their first use. T is what the log holds. A leader never recovers; a new one replaces it.
type leader[T any] struct {
	session *catalog.Session
	slot    int
	term    int32
	// waitUntil is when awaitBriefly stops waiting for the open.
	waitUntil time.Time
	failing   bool // the open before this one has failed

	// opened is closed when the open has ended, whether or not it succeeded. Until then, only the
	// opening goroutine may use the fields below. Afterwards they never change.
	opened  chan struct{}
	writer  *btrlog.Writer
	value   T
	openErr error
	retryAt time.Time // when a failed open may be repeated
}

type (
	partitionLeader = leader[*partition.Partition]
	shardLeader     = leader[*group.Shard]
)

func keyOf(t *catalog.Topic, index int32) group.Partition {
	return group.Partition{Topic: t.ID, Index: index}
}

// leadPartition returns nil unless this gateway leads the partition. It does not wait for the open.
func (g *gateway) leadPartition(t *catalog.Topic, index int32) *partitionLeader {
	return g.partitions.get(g, keyOf(t, index), opener[*partition.Partition]{
		slot: t.Slot(index),
		name: t.Log,
		load: func(w *btrlog.Writer, r *btrlog.Reader, term int32) (*partition.Partition, error) {
			p, err := partition.Open(g.ctx, g.client, w, r, partition.Leadership{
				Epoch:           term,
				AheadMemory:     &g.aheadMemory,
				Segments:        g.segmentsOf(t),
				HasTransactions: g.catalog.View().HasTransactions,
			})
			if err != nil {
				return nil, err
			}
			if p.End() > 0 {
				g.ahead.noteTakeover()
			}
			if first, last := p.Skipped(); last != 0 {
				g.cfg.Logger.Warn("an operator has given up a partition's last records, so its offsets jump",
					"topic", t.Name, "partition", index, "from", first, "to", last+1)
			}
			return p, nil
		},
	})
}

// segmentsOf returns a function for [partition.Leadership], whose callers take turns. It parses the
// settings again only after a change, because it runs for each batch.
func (g *gateway) segmentsOf(t *catalog.Topic) func() partition.Segments {
	limits := t.Settings.Segments()
	return func() partition.Segments {
		if now := g.catalog.View().ByID[t.ID]; now != nil && now != t {
			t = now
			limits = t.Settings.Segments()
		}
		return limits
	}
}

// leadShard is like leadPartition, for a shard of consumer groups.
func (g *gateway) leadShard(index int) *shardLeader {
	return g.shards.get(g, group.Partition{Index: int32(index)}, opener[*group.Shard]{
		slot: index,
		name: g.catalog.GroupLog,
		load: func(w *btrlog.Writer, r *btrlog.Reader, _ int32) (*group.Shard, error) {
			return group.Open(g.ctx, g.client, w, r, g.isOnline)
		},
	})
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

// ended reports whether the leader is due to be replaced.
func (l *leader[T]) ended() bool {
	switch {
	case !l.current():
		return true
	case !l.isOpened():
		return false
	case l.openErr != nil:
		return time.Now().After(l.retryAt)
	}
	return l.writer.Err() != nil
}

// serves reports whether the log is open, and still this gateway's.
func (l *leader[T]) serves() bool { return l.isOpened() && l.openErr == nil && !l.ended() }

// troubled reports whether the log cannot be opened, or its open takes too long.
func (l *leader[T]) troubled() bool {
	if l.isOpened() {
		return l.openErr != nil
	}
	return l.failing || time.Now().After(l.waitUntil)
}

// await waits for the open, and returns what the log holds.
func (l *leader[T]) await(ctx context.Context) (T, error) {
	select {
	case <-l.opened:
	case <-ctx.Done():
	}
	if !l.isOpened() { // if both have happened, the open counts
		var none T
		return none, ctx.Err()
	}
	return l.value, l.openErr
}

// awaitBriefly is like await, but gives up on a slow open, which goes on in the background. So one
// partition does not hold up the others of a request for long.
func (l *leader[T]) awaitBriefly(ctx context.Context) (T, error) {
	if !l.isOpened() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, l.waitUntil)
		defer cancel()
	}
	return l.await(ctx)
}

func (l *leader[T]) close(ctx context.Context) {
	<-l.opened
	if l.openErr == nil {
		_ = l.writer.Close(ctx) // whoever waits for a record hears of a failure
	}
}

// leaders has the latest leader of each log of one kind. A shard's key has a topic of zero.
type leaders[T any] struct {
	mu  sync.Mutex // guards all, and is not held while a log is opened or closed
	all map[group.Partition]*leader[T]
}

// peek returns a log's leader in the present term, or nil. It opens nothing.
func (ls *leaders[T]) peek(key group.Partition) *leader[T] {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if l := ls.all[key]; l != nil && l.current() {
		return l
	}
	return nil
}

// serving returns what the open logs hold.
func (ls *leaders[T]) serving() (values []T) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for _, l := range ls.all {
		if l.serves() {
			values = append(values, l.value)
		}
	}
	return values
}

// opener says how to open a log.
type opener[T any] struct {
	slot int
	name func(index int) string
	// load rebuilds what the log holds, once its writer is open.
	load func(w *btrlog.Writer, r *btrlog.Reader, term int32) (T, error)
}

// get returns a log's leader, or nil unless this gateway has the slot. If there is none yet, or the
// last one has ended, it makes one and opens the log in the background.
func (ls *leaders[T]) get(g *gateway, key group.Partition, o opener[T]) *leader[T] {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	old := ls.all[key]
	if old != nil && !old.ended() {
		return old
	}

	session := g.session.Load()
	term := session.Term(o.slot)
	if term < 0 {
		return nil
	}

	wait := patience / 3
	failing := old != nil && old.isOpened() && old.openErr != nil
	if failing {
		wait = 300 * time.Millisecond // this open is likely to fail too
	}
	l := &leader[T]{
		session:   session,
		slot:      o.slot,
		term:      term,
		waitUntil: time.Now().Add(wait),
		failing:   failing,
		opened:    make(chan struct{}),
	}
	if ls.all == nil {
		ls.all = map[group.Partition]*leader[T]{}
	}
	ls.all[key] = l

	go func() {
		// This runs after opened is closed. Otherwise watchCoordinator could clear the flag while
		// the log does not serve yet, and overlook its gap.
		defer g.hasNewLogs.Store(true)
		defer close(l.opened)
		if old != nil {
			old.close(g.ctx) // first, or an open that is still under way could fence this one
		}
		l.openErr = l.open(g, o.name(int(key.Index)), o)
		if l.openErr != nil && l.current() {
			l.retryAt = time.Now().Add(200 * time.Millisecond)
			g.warn("cannot open a log", l.openErr)
		}
	}()
	return l
}

// open takes the log over, and sets l.writer and l.value.
//
// It checks the session twice. The first check spares a successor most needless fencing, but a
// gateway may be frozen right after it, and then still take the log. The second check comes after
// the fencing. It keeps such a gateway from writing, so the successor's state stays true.
func (l *leader[T]) open(g *gateway, log string, o opener[T]) (err error) {
	g.opening <- struct{}{}
	defer func() { <-g.opening }()

	if l.session.Renew(g.ctx) != nil || !l.current() {
		return kerr.NotLeaderForPartition
	}

	if l.writer, err = g.client.OpenWriter(g.ctx, log, btrlog.WriterOptions{}); err != nil {
		return err
	}
	// The reader comes second, so that it knows of this epoch without asking the store again.
	r, err := g.client.OpenReader(g.ctx, log)
	if err == nil && (l.session.Confirm(g.ctx) != nil || !l.current()) {
		err = kerr.NotLeaderForPartition
	}

	if err == nil {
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
		topicGone := key.Topic != [16]byte{} && c.View().ByID[key.Topic] == nil
		if topicGone || !l.current() {
			delete(ls.all, key)
			gone = append(gone, l)
		}
	}
	ls.mu.Unlock()

	// A close waits for its open and for the nodes, and every request needs the lock.
	inParallel(len(gone), func(i int) { gone[i].close(ctx) })
}

func (g *gateway) release(ctx context.Context) {
	g.coordinators.release(ctx, g.catalog)
	g.shards.release(ctx, g.catalog)
	g.partitions.release(ctx, g.catalog)
}

// inParallel calls work for 0 to n−1, up to 16 at once, and waits for all.
func inParallel(n int, work func(int)) { atOnce(16, n, work) }

// atOnce is like inParallel, with another limit.
func atOnce(limit, n int, work func(int)) {
	if n == 1 {
		work(0)
		return
	}
	var all errgroup.Group
	all.SetLimit(limit)
	for i := range n {
		all.Go(func() error {
			work(i)
			return nil
		})
	}
	_ = all.Wait() // no function fails
}
