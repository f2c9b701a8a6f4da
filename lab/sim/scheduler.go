package sim

import (
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
)

// event is a function that runs at one instant of virtual time. Events at the same instant are
// ordered by seq, so their order depends only on the seed.
type event struct {
	at  protocol.Time
	seq uint64
	fn  func()
}

// eventHeap is a binary heap, earliest event first. (container/heap would box every event.)
type eventHeap []event

func (h eventHeap) less(i, j int) bool {
	return h[i].at < h[j].at || h[i].at == h[j].at && h[i].seq < h[j].seq
}

func (h *eventHeap) push(e event) {
	q := append(*h, e)
	*h = q
	for i := len(q) - 1; i > 0; {
		up := (i - 1) / 2
		if !q.less(i, up) {
			break
		}
		q[i], q[up] = q[up], q[i]
		i = up
	}
}

func (h *eventHeap) pop() event {
	q := *h
	e, n := q[0], len(q)-1
	q[0] = q[n]
	q[n] = event{}
	q = q[:n]
	*h = q
	for i := 0; ; {
		down := 2*i + 1
		if down >= n {
			break
		}
		if down+1 < n && q.less(down+1, down) {
			down++
		}
		if !q.less(down, i) {
			break
		}
		q[i], q[down] = q[down], q[i]
		i = down
	}
	return e
}

// scheduler runs events one at a time. Virtual time jumps from each event to the next.
type scheduler struct {
	now    protocol.Time
	seq    uint64
	events eventHeap
	steps  int
	procs  map[*proc]bool
}

func newScheduler() *scheduler { return &scheduler{procs: map[*proc]bool{}} }

// at runs fn at time t, or at the current time if t has passed.
func (s *scheduler) at(t protocol.Time, fn func()) {
	s.seq++
	s.events.push(event{max(t, s.now), s.seq, fn})
}

func (s *scheduler) after(d protocol.Time, fn func()) { s.at(s.now+d, fn) }

// run executes events until the "done" callback returns true, the queue is empty, or the time limit
// is reached. It returns the callback's last result.
func (s *scheduler) run(until protocol.Time, done func() bool) bool {
	for len(s.events) > 0 {
		if done() {
			return true
		}
		if s.events[0].at > until {
			s.now = until
			return done()
		}
		e := s.events.pop()
		s.now = e.at
		s.steps++
		e.fn()
	}
	return done()
}

// proc is a coroutine, which lets an actor be written as sequential code. It runs until it waits,
// and a timer or another event resumes it. Only one proc or event runs at a time, in the order of
// the event queue, so procs are deterministic.
type proc struct {
	sched   *scheduler
	name    string
	resume  func() (struct{}, bool)
	cancel  func()
	yield   func(struct{}) bool
	gen     uint64 // numbers the current wait; timers of earlier waits are ignored
	waiting bool
	running bool
	dead    bool
	stalls  float64 // probability that a store request stalls for seconds
	atEnd   func()  // called once when the proc returns or is killed
}

// killed is the panic value that unwinds a killed proc. Only the proc's deferred calls still run.
type killed struct{}

// spawn starts fn as a proc at the current instant.
func (s *scheduler) spawn(name string, fn func(p *proc)) *proc {
	p := &proc{sched: s, name: name}
	p.resume, p.cancel = iter.Pull(func(yield func(struct{}) bool) {
		p.yield = yield
		defer func() {
			if r := recover(); r != nil {
				if _, ok := r.(killed); !ok {
					panic(fmt.Sprintf("proc %s: %v", name, r))
				}
			}
		}()
		fn(p)
	})
	s.procs[p] = true
	p.waiting = true
	s.at(s.now, func() { p.endWait(0) })
	return p
}

// endWait resumes the proc if it is still in the wait numbered gen.
func (p *proc) endWait(gen uint64) {
	if p.dead || !p.waiting || p.gen != gen {
		return
	}
	p.waiting = false
	p.running = true
	defer func() { p.running = false }() // also if the proc panics
	_, more := p.resume()
	p.running = false
	if !more {
		p.end()
	}
}

func (p *proc) end() {
	if !p.sched.procs[p] {
		return
	}
	p.dead = true
	delete(p.sched.procs, p)
	if p.atEnd != nil {
		p.atEnd()
	}
}

// kill ends the proc at this instant. It may be called by the proc itself.
func (p *proc) kill() {
	if p.dead {
		return
	}
	p.dead = true
	if p.running {
		panic(killed{})
	}
	p.cancel()
	p.dead = false
	p.end()
}

// wait parks the proc until wake is called or the deadline passes.
func (p *proc) wait(deadline protocol.Time) {
	if p.dead {
		panic(killed{})
	}
	p.gen++
	gen := p.gen
	p.waiting = true
	p.sched.at(deadline, func() { p.endWait(gen) })
	if !p.yield(struct{}{}) {
		panic(killed{})
	}
}

// sleep parks the proc for d, ignoring calls to wake.
func (p *proc) sleep(d protocol.Time) {
	for end := p.sched.now + d; p.sched.now < end; {
		p.wait(end)
	}
}

// wake resumes a parked proc at the current instant.
func (p *proc) wake() {
	if p.waiting && !p.dead {
		gen := p.gen
		p.sched.at(p.sched.now, func() { p.endWait(gen) })
	}
}

// procContext is a context that carries a proc and a deadline in virtual time. Its Done channel
// never fires, so simulated code must wait through hooks such as sleepSeam.
type procContext struct {
	proc     *proc
	deadline protocol.Time
}

type procKey struct{}

func (p *proc) context(deadline protocol.Time) context.Context { return procContext{p, deadline} }

func (c procContext) Deadline() (time.Time, bool) { return time.Time{}, false }
func (c procContext) Done() <-chan struct{}       { return nil }
func (c procContext) Err() error {
	if c.proc.sched.now >= c.deadline {
		return context.DeadlineExceeded
	}
	return nil
}
func (c procContext) Value(key any) any {
	if key == (procKey{}) {
		return c.proc
	}
	return nil
}

func procOf(ctx context.Context) *proc {
	p, _ := ctx.Value(procKey{}).(*proc)
	return p
}

// sleepSeam sleeps in virtual time. Production code receives it as its Sleep option.
func sleepSeam(ctx context.Context, d time.Duration) error {
	if p := procOf(ctx); p != nil {
		p.sleep(protocol.Time(d))
	}
	return ctx.Err()
}
