package node

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A node promises an epoch only if the log's metadata in its own object store lists the open that
// asks for the promise (protocol.Gate). The shard's thread holds the request while one goroutine
// per log reads the metadata. The result returns through the thread's inbox.

const (
	// lookupTimeout bounds the read of a log's metadata. On a timeout, the node temporarily refuses
	// to open the log, and the client retries.
	lookupTimeout = 5 * time.Second
	// maxLookupExtra bounds what timeouts add to that. A backend gives a request up after 30 s.
	maxLookupExtra = 25 * time.Second
	// maxLookups bounds a node's concurrent metadata reads.
	maxLookups = 64
)

// found is the result of reading a log's metadata.
type found struct {
	log    protocol.LogID
	record protocol.OnRecord
	err    error
	asOf   uint64 // see diskChanges
}

// lookups reads log metadata for the shards' gates.
type lookups struct {
	ctx   context.Context
	turns chan struct{}
	extra atomic.Int64 // a time.Duration that is added to lookupTimeout; see adapt
}

// adapt runs when a lookup ends that had the given extra time. After a timeout, the next lookups
// get more, because the store may only have become slow. The client repeats its request meanwhile.
func (l *lookups) adapt(ctx context.Context, began time.Time, extra time.Duration) {
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		l.extra.Store(int64(min(2*extra+lookupTimeout, maxLookupExtra)))
	} else if time.Since(began) < lookupTimeout {
		l.extra.Store(0)
	}
}

func (l *lookups) init(ctx context.Context) { l.ctx, l.turns = ctx, make(chan struct{}, maxLookups) }

// lookUp starts the reads that the gate needs.
func (t *thread) lookUp() {
	t.looking = t.gate.Lookups(t.looking[:0])
	for _, l := range t.looking {
		t.node.background.Go(func() {
			asOf := t.node.changes.announced.Load()
			f := t.node.onRecord(l)
			f.log, f.asOf = l.Log, asOf
			t.notify(&f)
		})
	}
}

// storeContext limits a few requests to the object store. The limit grows with the time that the
// store is known to need, and restarts with each slow answer. So a slow store makes the work slow,
// and only a silent one makes it fail.
func (n *Node) storeContext(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	quiet := func(_, _ time.Duration) {} // the client that waits for the work shows its progress
	return timelimit.Patient(ctx, limit+2*n.requests.health.Slow(), quiet)
}

func (n *Node) onRecord(l protocol.Lookup) (f found) {
	extra := time.Duration(n.lookups.extra.Load())
	ctx, cancel := n.storeContext(n.lookups.ctx, lookupTimeout+extra)
	defer cancel()
	defer n.lookups.adapt(ctx, time.Now(), extra)
	select {
	case n.lookups.turns <- struct{}{}:
		defer func() { <-n.lookups.turns }()
	case <-ctx.Done():
		return found{err: ctx.Err()}
	}
	if f.err = n.guard.problem(); f.err == nil {
		f.record, f.err = n.catalog.OnRecord(ctx, l)
	}
	if f.err == nil && f.record.State == protocol.RecordAbsent {
		f.err = n.confirm(ctx) // the log may be missing only because the store was emptied
	}
	if f.err != nil && n.lookups.ctx.Err() == nil {
		n.log.Repeat(slog.LevelWarn, "", "cannot read the log's record; opens of the log wait for it", "log",
			l.Log.String(), "name", l.Name, "error", f.err)
	}
	return f
}

// apply processes or refuses the requests that were waiting for a log's metadata.
func (f *found) apply(t *thread, now protocol.Time) {
	log := f.log
	if f.asOf < t.change {
		*f = found{err: errBeforeLoss}
	}
	if f.err == nil {
		t.core.Begins(log, f.record)
		t.reporter.NoteRecord(log, f.record)
	}
	t.gate.Found(log, f.record, f.err != nil, func(k protocol.Kept[origin], v protocol.Verdict) {
		if !t.authorize(k.Msg, k.From, f.record.Name) {
			return
		}
		if v.Status == protocol.StatusOK {
			t.apply(now, k.Msg, k.From)
			return
		}
		if v.Status == protocol.StatusNotOnRecord {
			t.node.log.Repeat(slog.LevelWarn,
				log.String(), "refused an open or a deletion that is not on record in this "+
					"node's object store: the client uses another store, or a copy of this one", "log", log.String(),
				"recorded_epoch", uint64(f.record.Epoch))
		}
		t.refuse(k.Msg, k.From, v)
	})
}

func (t *thread) refuse(m protocol.Request, from origin, v protocol.Verdict) {
	t.origins = append(t.origins, from)
	t.core.Refuse(protocol.Peer(len(t.origins)), m, v)
}

// conflict logs that an append was refused because it differs from a stored record.
func (t *thread) conflict(a *protocol.Ack) {
	name := ""
	if l, ok := t.core.Log(a.Log); ok {
		name = l.Settings.Name
	}
	t.node.log.Repeat(slog.LevelError, a.Log.String(), "refused an append: this node holds other bytes under the same "+
		"LSN and epoch, so two processes write with one token",
		"log", a.Log.String(), "name", name, "first", uint64(a.First), "last", uint64(a.Last), "epoch",
		uint64(a.Epoch), "label", uint64(a.Label), "activated", uint64(a.Activated))
}
