// Package fabric is a user-space network switch that drops, delays, duplicates and reorders frames.
// A seed determines the faults.
//
// Fabric is the deterministic core. It queues frames by delivery time and reads no clock. Switch
// connects a Fabric to TAP devices.
//
// A link is an ordered pair of ports. The fate of a link's nth frame depends only on the seed, the
// link, n and the link's current conditions. That fate is independent of timing, and of the traffic
// on other links.
package fabric

import (
	"container/heap"
	"math/rand/v2"
	"time"
)

// Conditions describes the faults of a link. The zero value delivers every frame once, in order and
// without delay.
type Conditions struct {
	// Delay is the fixed delay of every frame. Jitter is the limit of an additional random delay.
	// Neither reorders frames.
	Delay, Jitter time.Duration
	// Loss, Duplicate and Reorder are per-frame probabilities from 0 to 1. A duplicated or
	// reordered frame gets an extra delay, limited by the Late field, so later frames may overtake
	// it.
	Loss, Duplicate, Reorder float64
	Late                     time.Duration
	// Cut drops all frames.
	Cut bool
}

// MaxHeld is the maximum number of queued frames. Further frames are dropped and counted as
// overflow.
const MaxHeld = 1 << 16

// Counts contains the frame counters of a Fabric. Sent counts the frames passed to Send, and
// Delivered counts the frames returned by Due.
type Counts struct {
	Sent       uint64 `json:"sent"`
	Delivered  uint64 `json:"delivered"`
	Lost       uint64 `json:"lost"`
	Cut        uint64 `json:"cut"`
	Duplicated uint64 `json:"duplicated"`
	Reordered  uint64 `json:"reordered"`
	Overflow   uint64 `json:"overflow"`
}

// Fabric is the deterministic core of the switch. It is not safe for concurrent use.
type Fabric struct {
	links  [][]link // by source, then destination
	held   frames
	order  uint64 // breaks ties of frames that are due at the same time: first in, first out
	counts Counts
}

type link struct {
	c    Conditions
	rand *rand.Rand
	last time.Duration // delivery time of the newest in-order frame
}

type frame struct {
	due   time.Duration
	order uint64
	to    int
	data  []byte
}

// New returns a fabric with the given number of ports. All links start with conditions c.
func New(seed uint64, ports int, c Conditions) *Fabric {
	f := &Fabric{links: make([][]link, ports)}
	for from := range f.links {
		f.links[from] = make([]link, ports)
		for to := range f.links[from] {
			f.links[from][to] = link{c: c, rand: rand.New(rand.NewPCG(seed, uint64(from)<<32|uint64(to)))}
		}
	}
	return f
}

// Set changes the conditions of one link. Frames that are already queued are not affected.
func (f *Fabric) Set(from, to int, c Conditions) { f.links[from][to].c = c }

// Counts returns the frame counters.
func (f *Fabric) Counts() Counts { return f.counts }

// Send accepts a frame. The now argument is the current time, and must never decrease between
// calls. The caller must not modify data afterwards.
func (f *Fabric) Send(now time.Duration, from, to int, data []byte) {
	l := &f.links[from][to]
	c := l.c
	// Always draw five numbers, so that a frame's fate does not depend on earlier conditions.
	lost, twice, held := l.rand.Float64(), l.rand.Float64(), l.rand.Float64()
	jitter, late := l.rand.Float64(), l.rand.Float64()
	f.counts.Sent++
	switch {
	case c.Cut:
		f.counts.Cut++
		return
	case lost < c.Loss:
		f.counts.Lost++
		return
	}
	due := now + c.Delay + time.Duration(jitter*float64(c.Jitter))
	if held < c.Reorder {
		f.counts.Reordered++
		due = max(due, l.last) + time.Duration(late*float64(c.Late))
	} else {
		due = max(due, l.last)
		l.last = due
	}
	f.hold(due, to, data)
	if twice < c.Duplicate {
		f.counts.Duplicated++
		f.hold(due+time.Duration(late*float64(c.Late)), to, data)
	}
}

func (f *Fabric) hold(due time.Duration, to int, data []byte) {
	if len(f.held) >= MaxHeld {
		f.counts.Overflow++
		return
	}
	f.order++
	heap.Push(&f.held, frame{due, f.order, to, data})
}

// Due removes and returns the next frame that is due, if there is one.
func (f *Fabric) Due(now time.Duration) (to int, data []byte, ok bool) {
	if len(f.held) == 0 || f.held[0].due > now {
		return 0, nil, false
	}
	next := heap.Pop(&f.held).(frame)
	f.counts.Delivered++
	return next.to, next.data, true
}

// Next returns the delivery time of the next frame.
func (f *Fabric) Next() (due time.Duration, ok bool) {
	if len(f.held) == 0 {
		return 0, false
	}
	return f.held[0].due, true
}

type frames []frame

func (h frames) Len() int { return len(h) }
func (h frames) Less(i, j int) bool {
	return h[i].due < h[j].due || h[i].due == h[j].due && h[i].order < h[j].order
}
func (h frames) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *frames) Push(x any)   { *h = append(*h, x.(frame)) }
func (h *frames) Pop() any {
	old := *h
	last := old[len(old)-1]
	old[len(old)-1] = frame{}
	*h = old[:len(old)-1]
	return last
}
