package heal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// claimWithin is how long a live writer has to claim an order.
	claimWithin = time.Second
	// repeatAfter is how long a claim holds if the writer has not begun its move.
	repeatAfter = 3 * time.Second
	// moveWithin is how long the leader waits for a writer's move, and how long its own may copy
	// nothing. The limit grows with each failure.
	moveWithin = 30 * time.Second
	// silentFor is how long a writer must have been silent before maintenance opens its log.
	silentFor = 2 * time.Second
	// opensAtOnce bounds the leader's own opens, and so the bandwidth that they take from appends.
	opensAtOnce = 8
	// emptyOpensAtOnce applies instead to logs without unarchived records, whose moves only wait
	// for the object store.
	emptyOpensAtOnce = 64
	// swapsPerMove is the number of compare-and-swaps in one open.
	swapsPerMove = 2
)

// attempt reads a log's metadata and moves the log if necessary.
func (l *leader) attempt(t *task) error {
	if err := l.reload(t); err != nil {
		return err
	}
	l.mu.Lock()
	_, moves, _ := l.target(t)
	l.mu.Unlock()
	if !moves || !l.pace() {
		return nil
	}
	select {
	case l.budget <- struct{}{}:
	case <-l.ctx.Done():
		return nil
	}
	l.mu.Lock()
	from, limit := t.logState, moveWithin<<min(t.failures, 5)
	to, moves, _ := l.target(t) // the nodes may have changed during the wait
	err := l.feasible(&from, to)
	t.tried = to
	if moves = moves && l.waiting == ""; moves && err == nil {
		l.order(t)
	}
	l.mu.Unlock()
	if !moves || err != nil {
		<-l.budget
		return err
	}
	// The slot stays taken for a second after the move. All moves that have swapped within the last
	// second therefore hold a slot, however late their swaps came.
	defer func() { time.AfterFunc(time.Second, func() { <-l.budget }) }()
	ctx, cancel := context.WithTimeout(l.ctx, limit)
	defer cancel()
	byWriter, err := l.awaitWriter(ctx, t, from.epoch)
	if err == nil && !byWriter {
		err = l.maintain(t, to, limit)
	}
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.moved(t, &from, byWriter)
}

// order asks the log's writer to move it to t.tried. Callers hold mu.
func (l *leader) order(t *task) {
	t.ordered, t.claimed = t.tried.Ensemble, false
	l.orders = append(l.orders,
		wire.Order{Log: t.id, Name: t.name, Epoch: t.epoch, Nodes: t.ordered.Names(), Qw: t.tried.Qw})
}

// reload gives the task its log's current state.
func (l *leader) reload(t *task) error {
	l.mu.Lock()
	name, unread := t.name, t.unread
	l.mu.Unlock()
	if unread && !l.pace() { // clients cause these reads
		return l.ctx.Err()
	}
	s, err := l.load(l.ctx, name)
	if err == nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.update(t, s)
	}
	return err
}

// pace spaces the starts of moves evenly. That bounds only the average rate of swaps, because moves
// that were held up swap together. It returns false if the term ends.
func (l *leader) pace() bool {
	l.mu.Lock()
	at := l.nextMove
	if now := time.Now(); at.Before(now) {
		at = now
	}
	l.nextMove = at.Add(swapsPerMove * time.Second / time.Duration(l.cfg.SwapsPerSecond))
	l.mu.Unlock()
	return retry.Sleep(l.ctx, time.Until(at)) == nil
}

// feasible returns an error unless enough nodes answer for the move to succeed. A move that fails
// halfway would stop a writer that is still able to commit. Callers hold mu.
func (l *leader) feasible(from *logState, to placement.Layout) error {
	silent := func(e protocol.Ensemble) []string {
		return slices.DeleteFunc(slices.Clone(e), func(m protocol.Member) bool {
			return slices.ContainsFunc(l.peers, func(p Peer) bool {
				return p.Incarnation == m.Incarnation && p.Answers && !p.stalls(from.id)
			})
		}).Names()

	}
	if missing := silent(from.Ensemble); len(missing) >= from.Qw {
		return fmt.Errorf("it cannot be opened without %s; start or upgrade those nodes, or see "+
			"'btrlog log recover'",
			strings.Join(missing, ", "))
	}
	if missing := silent(to.Ensemble); len(to.Ensemble)-len(missing) < to.Qw {
		return fmt.Errorf("it would have no write quorum without %s", strings.Join(missing, ", "))
	}
	return nil
}

// awaitWriter gives the log's writer the chance to obey an order. It reports whether anyone has
// opened the log since the given epoch.
func (l *leader) awaitWriter(ctx context.Context, t *task, epoch protocol.Epoch) (bool, error) {
	began := time.Now()
	for pause := 4 * busyTick; ; pause = min(pause+pause/2, time.Second) {
		if retry.Sleep(ctx, pause) != nil {
			return false, cmp.Or(l.ctx.Err(), l.stillClaimed(t, epoch))
		}
		l.mu.Lock()
		claimed := t.claimed
		l.mu.Unlock()
		if !claimed && time.Since(began) < claimWithin {
			pause = 2 * busyTick
			continue // wait without asking the store
		}
		if err := l.reload(t); err != nil {
			return false, err
		}
		l.mu.Lock()
		opened, unfinished := t.epoch != epoch, t.unfinished
		if !opened && claimed && time.Since(began) > repeatAfter { // the writer may have failed or died
			l.order(t)
			began = time.Now()
		}
		l.mu.Unlock()
		if opened && !unfinished || !opened && !claimed {
			return opened, nil
		}
	}
}

// stillClaimed returns an error if the writer has claimed each order until the deadline, and has
// not begun its move. It is alive then, and may lack the object store, without which it could not
// go on after maintenance. A writer that has begun may have died, which maintenance finds out.
func (l *leader) stillClaimed(t *task, epoch protocol.Epoch) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if t.epoch != epoch {
		return nil
	}
	return fmt.Errorf("its writer, %s, takes the order but does not move it; check that it can write to the object "+
		"store", t.opener)
}

// maintain moves a log by a maintenance open (P16).
func (l *leader) maintain(t *task, to placement.Layout, limit time.Duration) error {
	slots := l.opens
	l.mu.Lock()
	if t.empty {
		slots = l.emptyOpens
	}
	l.mu.Unlock()
	select {
	case slots <- struct{}{}:
		defer func() { <-slots }()
	case <-l.ctx.Done():
		return l.ctx.Err()
	}
	l.mu.Lock()
	s, since := t.logState, time.Since(t.epochAt)
	now, _, _ := l.target(t)
	current := now.Equal(to) && l.waiting == ""
	l.mu.Unlock()
	// An open that accepts a loss is silent for minutes, and would have to start over.
	patience := min(l.cfg.ReplaceAfter.Abs(), DefaultReplaceAfter)
	switch {
	case !current:
		return errors.New("the nodes have changed; it will move shortly")
	case s.unfinished && s.byUser && since < patience:
		return fmt.Errorf("%s is opening it; the healer waits up to %v for that", s.opener, patience)
	}
	ctx, cancel := timelimit.Transfer(l.ctx, limit)
	defer cancel()
	client, err := l.connect(ctx)
	if err == nil {
		err = client.Move(ctx, s.name, to.Ensemble.Names(), to.Qw, silentFor)
	}
	if errors.Is(err, ErrWriterActive) {
		return fmt.Errorf("its writer, %s, was active a moment ago and has not moved it yet", s.opener)
	}
	if err != nil {
		return err
	}
	return l.reload(t)
}

// moved does the bookkeeping after a log was opened. Callers hold mu.
func (l *leader) moved(t *task, from *logState, byWriter bool) error {
	unmoved := t.Equal(from.Layout) && t.resizing == from.resizing
	if d := l.doubts[t.id]; d != nil {
		d.postpone() // the next reports show whether the open has ended the doubt
	}
	if _, moves, _ := l.place(t); unmoved && !moves {
		return nil
	}
	if unmoved {
		return errors.New("it was opened again on the same nodes; it will move shortly")
	}
	if l.moves++; byWriter {
		l.byWriters++
	}
	for _, m := range from.Ensemble {
		if t.Ensemble.Index(m.Incarnation) < 0 {
			l.left[m.Node] = append(l.left[m.Node], from.id)
		}
	}
	return nil
}

// claim notes that writers have taken up the orders for the named logs.
func (l *leader) claim(logs []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, name := range logs {
		if t := l.tasks[name]; t != nil {
			t.claimed = true
		}
	}
}
