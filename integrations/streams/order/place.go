package order

import (
	"context"
	"errors"
	"fmt"
	"sort"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/own"
)

const (
	// recentCuts is about how many cuts stay in memory. An older place costs reads of the order
	// log.
	recentCuts = 256
	// followFor is how long the order log is followed after the last call of Place.
	followFor = 10 * time.Second
)

// recent is the end of the order log, which all calls of Place share. One goroutine, the follower,
// adds to it. mu guards all fields.
type recent struct {
	mu      sync.Mutex
	cuts    []cut // consecutive; a slice that was handed out never changes
	changed *change
	idle    *time.Timer // nil unless a follower runs
}

// change is closed by the next cut, or by the follower's end.
type change struct {
	done chan struct{}
	err  error // why the follower has ended; read it only after done is closed
}

// recentCuts returns the known cuts, and the change that will follow them. It starts the follower,
// or keeps it running.
func (g *Group) recentCuts() ([]cut, *change) {
	r := &g.recent
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.idle == nil {
		ctx, cancel := context.WithCancel(context.Background())
		r.idle = time.AfterFunc(followFor, cancel)
		r.changed = &change{done: make(chan struct{})}
		go func() { r.add(cut{}, g.follow(ctx)) }()
	}
	r.idle.Reset(followFor)
	return r.cuts, r.changed
}

// add publishes a cut or, with an error, the end of the follower. That drops the cuts, because the
// next follower begins at the end of the log and would leave a gap.
func (r *recent) add(c cut, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cuts = append(r.cuts[max(0, len(r.cuts)-recentCuts):], c)
	if err != nil {
		r.cuts = nil
		r.idle = nil
		r.changed.err = err
	}
	close(r.changed.done)
	r.changed = &change{done: make(chan struct{})}
}

// follow ends only with an error.
func (g *Group) follow(ctx context.Context) error {
	c, err := g.lastCut(ctx)
	if err != nil {
		return err
	}
	g.recent.add(c, nil)
	cuts := g.cuts.CrossingGaps(func(lost btrlog.LostRange) error {
		if lost.From <= c.lsn {
			return context.Canceled // the next follower begins without the lost cuts
		}
		return nil
	})
	for record, err := range cuts.Follow(ctx, c.lsn+1) {
		if err == nil {
			c, err = decode(record.LSN, record.Data)
		}
		if err != nil {
			return err
		}
		g.recent.add(c, nil)
	}
	return context.Canceled
}

// Place waits until a member's record has its place, which also means that it is committed. The
// member's ID is in [btrlog.WriterInfo]. If the record's writer was fenced before its Sync
// returned, that LSN may belong to another record.
//
// Without a deadline, Place waits for 30 seconds. It returns [btrlog.ErrUnavailable] if the time
// runs out, [ErrNotMember], or [btrlog.ErrTrimmed] if the place was trimmed.
func (g *Group) Place(ctx context.Context, member btrlog.LogID, lsn btrlog.LSN) (Place, error) {
	if _, has := ctx.Deadline(); !has {
		var cancel func()
		ctx, cancel = context.WithTimeout(ctx, 30*time.Second)
		defer cancel()
	}
	w := wanted{member: member, lsn: lsn}
	for {
		cuts, changed := g.recentCuts()
		i := sort.Search(len(cuts), func(i int) bool { return w.orderedBy(cuts[i]) })
		if i < len(cuts) {
			return g.search(ctx, w, cuts[i])
		}
		if len(cuts) > 0 && w.outside(cuts[len(cuts)-1]) { // unless the follower has yet to see a join
			if c, err := g.lastCut(ctx); err == nil && w.outside(c) {
				return 0, fmt.Errorf("log %v is %w", member, ErrNotMember)
			}
		}
		select {
		case <-ctx.Done():
			return 0, &btrlog.Error{Kind: btrlog.ErrUnavailable, Op: "place", Log: g.cuts.Name(), Unknown: true,
				Retryable: true, Err: fmt.Errorf("LSN %d has no place yet; is a merger running? %w", lsn, ctx.Err())}
		case <-changed.done:
		}
		switch err := changed.err; {
		case err == nil, errors.Is(err, context.Canceled):
			// There is a new cut, or the follower has stopped as idle and the next round starts
			// one.
		case own.Passes(err), errors.Is(err, btrlog.ErrTrimmed):
			_ = retry.Sleep(ctx, retryAfter) // the next round checks ctx
		default:
			return 0, err
		}
	}
}

// wanted is the record whose place is asked for.
type wanted struct {
	member btrlog.LogID
	lsn    btrlog.LSN
}

// orderedBy reports whether c or an earlier cut has given the record a place.
func (w wanted) orderedBy(c cut) bool {
	i := c.index(w.member)
	return i >= 0 && c.members[i].Ordered >= w.lsn
}

// outside reports whether the record can get no place after c, unless its log joins the group.
func (w wanted) outside(c cut) bool {
	i := c.index(w.member)
	return i < 0 || c.members[i].Left && !w.orderedBy(c)
}

// search finds the place of a record that the given cut or an earlier one has ordered.
func (g *Group) search(ctx context.Context, w wanted, c cut) (Place, error) {
	// This is a binary search. The cut that has the record lies between low and c.
	low := btrlog.LSN(1)
	for {
		if i := c.index(w.member); w.lsn >= c.members[i].first() {
			return c.start(i) + Place(w.lsn-c.members[i].first()), nil
		}
		if low >= c.lsn {
			return 0, fmt.Errorf("%w: the group %s no longer has LSN %d", btrlog.ErrTrimmed, g.cuts.Name(), w.lsn)
		}
		middle := low + (c.lsn-low)/2
		earlier, err := g.cutAt(ctx, middle)
		switch {
		case err == nil && w.orderedBy(earlier):
			c = earlier
		case err == nil || errors.Is(err, btrlog.ErrTrimmed):
			low = middle + 1
		default:
			return 0, err
		}
	}
}
