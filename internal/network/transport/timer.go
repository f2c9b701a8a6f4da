package transport

import (
	"container/heap"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// maxSleep is the longest time for which the receiver sleeps.
	maxSleep = protocol.Time(time.Hour)
	// timerStep is the resolution of timers: about half a millisecond, and a power of two. Timers
	// in the same step expire together, so their messages share packets.
	timerStep = protocol.Time(1 << 19)
)

type timer struct {
	at    protocol.Time
	index int // position in the heap, or -1
	fire  func(now protocol.Time, out *Outbox)
}

// timerQueue orders the timers of all endpoints. A timer is never postponed: one early tick costs
// less than moving the timer with every append.
type timerQueue struct {
	mu   sync.Mutex
	heap timerHeap
	// sleepsUntil is 0 while the receiver is awake. An awake receiver checks the timers within
	// standbyFor.
	sleepsUntil atomic.Int64
}

// arm sets a timer, and wakes the receiver if it would sleep too long.
func (t *Transport) arm(tm *timer, at protocol.Time) {
	if t.timers.arm(tm, at|(timerStep-1)) {
		t.socket.Wake()
	}
}

func (q *timerQueue) arm(t *timer, at protocol.Time) (wake bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case t.index < 0:
		t.at = at
		heap.Push(&q.heap, t)
	case at < t.at:
		t.at = at
		heap.Fix(&q.heap, t.index)
	default:
		return false
	}
	return int64(at) < q.sleepsUntil.Load()
}

func (q *timerQueue) stop(t *timer) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if t.index >= 0 {
		heap.Remove(&q.heap, t.index)
	}
}

// popExpired removes and returns an expired timer, or nil.
func (q *timerQueue) popExpired(now protocol.Time) *timer {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.heap) == 0 || q.heap[0].at > now {
		return nil
	}
	return heap.Pop(&q.heap).(*timer)
}

// beginSleep returns how long the receiver may sleep. It holds the same lock as arm, so a new timer
// is never missed. Either the result already accounts for the timer, or arm sees that it must wake
// the receiver.
func (q *timerQueue) beginSleep(now protocol.Time) time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	until := now + maxSleep
	if len(q.heap) > 0 {
		until = min(until, q.heap[0].at)
	}
	q.sleepsUntil.Store(int64(until))
	return time.Duration(until - now)
}

type timerHeap []*timer

func (h timerHeap) Len() int           { return len(h) }
func (h timerHeap) Less(i, j int) bool { return h[i].at < h[j].at }
func (h timerHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index, h[j].index = i, j
}
func (h *timerHeap) Push(x any) {
	t := x.(*timer)
	t.index = len(*h)
	*h = append(*h, t)
}
func (h *timerHeap) Pop() any {
	old := *h
	t := old[len(old)-1]
	old[len(old)-1] = nil
	*h = old[:len(old)-1]
	t.index = -1
	return t
}
