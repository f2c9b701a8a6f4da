package write

import (
	"container/heap"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/takeover"
)

// waiter represents a goroutine that waits for a commit or for window space. Waiters are pooled.
// The channel buffers one signal.
type waiter struct {
	ch    chan struct{}
	lsn   protocol.LSN
	limit protocol.Time // when Config.Timeout expires; never if the context has a deadline
	index int           // position in the heap or queue; −1 once removed
	late  bool          // the wait timed out or was cancelled

	released bool         // a commit has ended the wait, so it counts in group.waking
	append   queuedAppend // of a wait for space
}

// waiterPool keeps the waiters of one writer for reuse. A sync.Pool would lose them in garbage
// collections.
type waiterPool struct {
	mu   sync.Mutex
	free []*waiter
}

const keepWaiters = 4096

func (p *waiterPool) get() *waiter {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n := len(p.free); n > 0 {
		wt := p.free[n-1]
		p.free = p.free[:n-1]
		return wt
	}
	return &waiter{ch: make(chan struct{}, 1)}
}

func (p *waiterPool) put(wt *waiter) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.free) < keepWaiters {
		p.free = append(p.free, wt)
	}
}

func (p *waiterPool) clear() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.free = nil
}

func (wt *waiter) signal() {
	wt.index = -1
	wt.ch <- struct{}{} // never blocks: each wait gets one signal and consumes it
}

// waitHeap orders Sync waiters by LSN, so that a commit visits only the waiters that it releases.
type waitHeap []*waiter

func (h waitHeap) Len() int { return len(h) }

func (h waitHeap) Less(i, j int) bool { return h[i].lsn < h[j].lsn }

func (h waitHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index, h[j].index = i, j
}

func (h *waitHeap) Push(x any) {
	wt := x.(*waiter)
	wt.index = len(*h)
	*h = append(*h, wt)
}

func (h *waitHeap) Pop() any {
	old := *h
	wt := old[len(old)-1]
	old[len(old)-1] = nil
	*h = old[:len(old)-1]
	return wt
}

func (h *waitHeap) release(committed protocol.LSN, g *group) {
	for len(*h) > 0 && (*h)[0].lsn <= committed {
		wt := heap.Pop(h).(*waiter)
		wt.released = true
		g.waking.Add(1)
		wt.signal()
	}
}

func (h *waitHeap) fail() {
	for _, wt := range *h {
		wt.signal()
	}
	*h = nil
}

// waitQueue is a FIFO queue of appends that wait for window space. Only the first waiter is woken.
// After that waiter has appended, it admits the others. If it gives up, it wakes the next one.
type waitQueue struct {
	waiters []*waiter
	awake   *waiter // woken, but has not retried yet
}

func (q *waitQueue) empty() bool { return len(q.waiters) == 0 && q.awake == nil }

func (q *waitQueue) push(wt *waiter, first bool) {
	wt.index = 0 // in the queue
	if q.awake == wt {
		q.awake = nil
	}
	if first {
		q.waiters = slices.Insert(q.waiters, 0, wt)
		return
	}
	q.waiters = append(q.waiters, wt)
}

func (q *waitQueue) remove(wt *waiter) {
	for i := range q.waiters {
		if q.waiters[i] == wt {
			q.waiters = append(q.waiters[:i], q.waiters[i+1:]...)
			break
		}
	}
	wt.index = -1
}

func (q *waitQueue) wakeFirst() {
	if q.awake != nil || len(q.waiters) == 0 {
		return
	}
	wt := q.waiters[0]
	q.waiters = slices.Delete(q.waiters, 0, 1)
	q.awake = wt
	wt.signal()
}

func (q *waitQueue) fail() {
	for _, wt := range q.waiters {
		wt.signal()
	}
	q.waiters = nil
}

// startWait gets a waiter from the pool and sets its time limit.
func (w *Writer) startWait(ctx context.Context, lsn protocol.LSN) *waiter {
	wt := w.waiters.get()
	wt.lsn, wt.limit, wt.late = lsn, takeover.Never, false
	wt.released = false
	if _, has := ctx.Deadline(); !has {
		// The writer's timer enforces the limit, which avoids a timer for each wait.
		wt.limit = w.client.Now() + protocol.Time(w.client.Config.Timeout)
	}
	return wt
}

// expireWaiters ends the waits whose limit has passed. Callers hold mu.
func (w *Writer) expireWaiters(now protocol.Time) {
	w.nextExpiry = takeover.Never
	stalledAt := w.patience.committedAt + protocol.Time(w.client.Config.Timeout)
	var late []*waiter
	for _, wt := range w.syncs {
		wt.limit = max(wt.limit, stalledAt)
		if wt.limit <= now {
			late = append(late, wt)
		} else {
			w.nextExpiry = min(w.nextExpiry, wt.limit)
		}
	}
	for _, wt := range late {
		heap.Remove(&w.syncs, wt.index)
		wt.late = true
		wt.signal()
	}
	late = late[:0]
	for _, wt := range w.space.waiters {
		wt.limit = max(wt.limit, stalledAt)
		if wt.limit <= now && w.endpoint.TurnIsComing(now) {
			wt.limit = now + protocol.Time(w.client.Config.Timeout)
		}
		if wt.limit <= now {
			late = append(late, wt)
		} else {
			w.nextExpiry = min(w.nextExpiry, wt.limit)
		}
	}
	for _, wt := range late {
		w.space.remove(wt)
		wt.late = true
		wt.signal()
	}
}

// Sync implements btrlog.Writer.Sync.
func (w *Writer) Sync(ctx context.Context, lsn protocol.LSN) error {
	const op = "sync"
	if w.Committed() >= lsn {
		return nil
	}
	w.mu.Lock()
	switch {
	case w.Committed() >= lsn:
		w.mu.Unlock()
		return nil
	case lsn >= w.machine.Next():
		next := w.machine.Next()
		w.mu.Unlock()
		return failure.Invalid(op, w.name, "LSN %d has not been assigned; the next one is %d", lsn, next)
	case w.err != nil:
		w.mu.Unlock()
		return w.lost(op, lsn)
	}
	var out transport.Outbox
	w.burst.end()
	if w.awaitGroup() {
		if now, mustSend := w.burst.pause(w.machine, w.client.Now); mustSend {
			w.sendOrDefer(now, &out)
		}
	}
	w.mu.Unlock()
	w.client.Transport.Send(&out)

	if w.client.Transport.ReceiveUntil(func() bool { return w.Committed() >= lsn }) {
		return nil
	}
	defer w.client.Transport.EndWait()
	w.mu.Lock()
	switch {
	case w.Committed() >= lsn:
		w.mu.Unlock()
		return nil
	case w.err != nil:
		w.mu.Unlock()
		return w.lost(op, lsn)
	}
	wt := w.startWait(ctx, lsn)
	heap.Push(&w.syncs, wt)
	w.nextExpiry = min(w.nextExpiry, wt.limit)
	w.rearm()
	w.mu.Unlock()

	select {
	case <-wt.ch:
	case <-ctx.Done():
		w.mu.Lock()
		if wt.index >= 0 {
			heap.Remove(&w.syncs, wt.index)
			wt.index = -1
		} else {
			<-wt.ch // the signal came meanwhile
		}
		w.mu.Unlock()
		wt.late = true
	}
	if wt.released {
		w.woken()
	}
	late := wt.late
	w.waiters.put(wt)
	switch {
	case w.Committed() >= lsn:
		return nil
	case late:
		return w.syncTimeout(op, retry.HideCause(ctx), lsn)
	}
	return w.lost(op, lsn)
}

// syncTimeout returns the error for a Sync that timed out or was cancelled.
func (w *Writer) syncTimeout(op string, ctx context.Context, lsn protocol.LSN) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	e := failure.Waited(op, w.name, ctx, "waiting for %d of the log's nodes to have LSN %d on disk", w.result.Config.Qw,
		lsn)
	e.From, e.To, e.Unknown, e.Epoch = w.Committed()+1, lsn, true, w.machine.Epoch()
	return w.addNodeStatus(e)
}

// addNodeStatus adds the silent nodes and the other nodes' refusals to e. Callers hold mu.
func (w *Writer) addNodeStatus(e *failure.Error) *failure.Error {
	byStatus := map[protocol.Status][]string{}
	for i, p := range w.peers {
		switch status := w.statuses[i]; {
		// A node that refuses gets retransmissions, so it often owes a reply for a moment.
		case p.Silent() && status == protocol.StatusOK, p.Gone(w.client.Now()):
			e.Missing = append(e.Missing, string(p.Node.ID))
		case status != protocol.StatusOK:
			byStatus[status] = append(byStatus[status], string(p.Node.ID))
		}
	}
	for _, s := range slices.Sorted(maps.Keys(byStatus)) {
		e.Err = fmt.Errorf("%w; %s: %w", e.Err, strings.Join(byStatus[s], ", "), protocol.Refusal(s))
	}
	if e.Err = w.progress.explain(e.Err, w.machine, w.reopening, w.client.Store); w.paused() {
		e.RetryAfter, e.Err = w.pause(), fmt.Errorf("%w; %w", e.Err, errPaused)
	}
	return w.client.ExplainMissing(e)
}

// lost returns the error for a Sync whose writer has ended.
func (w *Writer) lost(op string, lsn protocol.LSN) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	out := *w.err
	out.Op, out.From, out.To, out.Unknown = op, w.Committed()+1, lsn, true
	return &out
}

// waitAndAppend queues for window space and then appends. A waiter that wakes up and still finds
// too little space keeps its place at the front of the queue.
func (w *Writer) waitAndAppend(
	ctx context.Context, op string, pos *protocol.Position, rec []byte, recs [][]byte,
) (first, last protocol.LSN, err error) {
	w.client.Transport.BeginPatientWait()
	defer w.client.Transport.EndPatientWait()
	wt := w.startWait(ctx, 0)
	defer w.waiters.put(wt)
	began := max(w.client.Now(), 1)
	a := &wt.append
	a.set(began, pos, rec, recs)
	for since := protocol.Time(0); !a.done && !wt.late; since = began {
		w.mu.Lock()
		var out transport.Outbox
		if first, last, err = w.appendLocked(&out, pos, rec, recs, since, waits); err != errNoSpace {
			w.admitQueue(&out, wt)
			w.mu.Unlock()
			w.client.Transport.Send(&out)
			return first, last, err
		}
		// Join the queue before unlocking. Otherwise the waiter could miss a commit.
		w.space.push(wt, since != 0)
		w.nextExpiry = min(w.nextExpiry, wt.limit)
		w.rearm()
		w.mu.Unlock()

		select {
		case <-wt.ch:
		case <-ctx.Done():
			w.mu.Lock()
			if wt.index >= 0 {
				w.space.remove(wt)
			} else {
				<-wt.ch
			}
			w.wakeNext(wt)
			w.mu.Unlock()
			wt.late = true
		}
	}
	if a.done { // even if ctx has ended, because the record then has its LSN
		return a.first, a.last, a.err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	ctx = retry.HideCause(ctx)
	return 0, 0, w.addNodeStatus(failure.Waited(op, w.name, ctx, "waiting for space in the append window"))
}

// wakeNext wakes the next waiter if it was wt's turn. Callers hold mu.
func (w *Writer) wakeNext(wt *waiter) {
	if w.space.awake == wt {
		w.space.awake = nil
		w.space.wakeFirst()
	}
	w.account.settle()
}
