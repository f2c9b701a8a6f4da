package loadgen

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
)

// Plan describes one open-loop run.
type Plan struct {
	// Rate is the total number of appends per second once all logs are active.
	Rate float64 `json:"rate_per_s"`
	// Logs is the final number of logs. The run starts with FirstLogs and adds the rest at regular
	// intervals. If FirstLogs is 0, all logs are active from the start. Each log's rate is
	// Rate/Logs.
	Logs        int `json:"logs"`
	FirstLogs   int `json:"first_logs"`
	RecordBytes int `json:"record_bytes"`
	// Warmup is the time spent at the initial load before measuring starts.
	Warmup time.Duration `json:"warmup_ns"`
	Length time.Duration `json:"length_ns"`
	// Interval is the length of each reporting interval. The default is 500 ms.
	Interval time.Duration `json:"interval_ns"`
	Seed     uint64        `json:"seed"`
	// Patient repeats a refused append until the run ends. Otherwise the latencies would leave out
	// most appends that are due during a stall.
	Patient bool `json:"patient,omitempty"`
}

// Counts summarizes the outcomes of all appends that were scheduled in one period. Offered equals
// Sent + Refused. Sent equals Completed + Failed + Unanswered.
type Counts struct {
	Offered    int `json:"offered"`
	Sent       int `json:"sent"`
	Refused    int `json:"refused"`
	Completed  int `json:"completed"`
	Failed     int `json:"failed"`
	Unanswered int `json:"unanswered"`
	// InTime counts the appends that completed no later than 100 ms after the run ended.
	InTime int `json:"completed_in_time"`
}

// inTime is the grace period for the last appends of a run.
const inTime = 100 * time.Millisecond

// Interval contains the results of one reporting interval.
type Interval struct {
	At   float64 `json:"at_s"` // start time
	Logs int     `json:"logs"` // active logs at the start
	Rate float64 `json:"completed_per_s"`
	Counts
	Quantiles
}

// Point is the result of one run.
type Point struct {
	Plan    Plan    `json:"plan"`
	Seconds float64 `json:"seconds"`
	Counts
	Quantiles
	// Achieved is InTime divided by Offered.
	Achieved float64 `json:"achieved"`
	// LateP99 is the 99th percentile of the generator's own delay, in microseconds. The reported
	// latencies include the generator's delay.
	LateP99 float64 `json:"generator_late_p99_us"`
	// ClientCPU is the client's CPU time per completed append, in microseconds. The caller may fill
	// in the same figure for the nodes.
	ClientCPU float64    `json:"client_cpu_us"`
	NodeCPU   float64    `json:"node_cpu_us,omitempty"`
	FirstErr  string     `json:"first_error,omitempty"`
	Intervals []Interval `json:"intervals"`
}

// drainTime bounds the wait for the answers after the end of a run.
const drainTime = 15 * time.Second

type run struct {
	plan  Plan
	began time.Time // end of the warm-up

	mu          sync.Mutex
	outstanding int
	idle        chan struct{} // closed when the loop has ended and nothing is in flight
	ended       bool
	all         *histogram
	parts       []*histogram
	counts      []Counts // by interval
	firstErr    error

	ops sync.Pool
}

// op is one append.
type op struct {
	r   *run
	due time.Duration // since r.began; negative in the warm-up
}

// Done implements Completion.
func (o *op) Done(err error) {
	r, due := o.r, o.due
	at := time.Since(r.began)
	r.ops.Put(o)
	r.mu.Lock()
	r.finish(due, at, err)
	r.mu.Unlock()
}

// finish accounts for an answer. r.mu is held.
func (r *run) finish(due, at time.Duration, err error) {
	if r.outstanding--; r.ended && r.outstanding == 0 {
		close(r.idle)
	}
	if err != nil && r.firstErr == nil {
		r.firstErr = err
	}
	k := r.interval(due)
	if k < 0 {
		return
	}
	if err != nil {
		r.counts[k].Failed++
		return
	}
	r.counts[k].Completed++
	if at <= r.plan.Length+inTime {
		r.counts[k].InTime++
	}
	r.all.add(at - due)
	r.parts[k].add(at - due)
}

// interval returns the reporting interval in which an append was due, or -1 during the warm-up.
func (r *run) interval(due time.Duration) int {
	if due < 0 {
		return -1
	}
	return min(int(due/r.plan.Interval), len(r.counts)-1)
}

// Run generates the planned load and waits for the replies. Each log's appends arrive as a Poisson
// process: Run schedules appends at the total rate and assigns each one to a random log.
func Run(ctx context.Context, t Target, p Plan) (*Point, error) {
	if p.Interval <= 0 {
		p.Interval = 500 * time.Millisecond
	}
	if p.FirstLogs <= 0 || p.FirstLogs > p.Logs {
		p.FirstLogs = p.Logs
	}
	if p.Rate <= 0 || p.Logs <= 0 || p.Length < p.Interval {
		return nil, fmt.Errorf("a plan of %g appends/s, %d logs and %v: all must be positive, "+
			"and the length one interval of %v at least", p.Rate, p.Logs, p.Length, p.Interval)
	}
	if err := t.Open(ctx, p.Logs); err != nil {
		return nil, err
	}
	r := &run{plan: p, idle: make(chan struct{}), all: new(histogram)}
	r.ops.New = func() any { return &op{r: r} }
	for range int((p.Length + p.Interval - 1) / p.Interval) {
		r.parts = append(r.parts, new(histogram))
	}
	r.counts = make([]Counts, len(r.parts))
	runtime.GC()
	cpu := OwnCPUTime()
	late, err := r.offer(ctx, t)
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	r.ended = true
	wait := r.outstanding > 0
	r.mu.Unlock()
	if wait {
		limit := time.NewTimer(drainTime)
		defer limit.Stop()
		select {
		case <-r.idle:
		case <-limit.C: // appends still in flight count as unanswered
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	return r.point(late, OwnCPUTime()-cpu), nil
}

// At high rates, one wake-up per append would cost more than the append and starve the receivers.
// At a total rate of manyRate or more, appends that are due within manyWake of each other share a
// wake-up. The latencies include the resulting delay.
const (
	manyRate = 10_000
	manyWake = 200 * time.Microsecond
)

// offer sends each append when it is due, regardless of replies.
func (r *run) offer(ctx context.Context, t Target) (*histogram, error) {
	p := &r.plan
	rng := rand.New(rand.NewPCG(p.Seed, 1))
	record := make([]byte, p.RecordBytes)
	late := new(histogram)
	logs := p.FirstLogs
	rate := func() float64 { return p.Rate * float64(logs) / float64(p.Logs) }
	arrivals := func(yield func(time.Duration) bool) {
		for due := -p.Warmup; ; {
			due += poissonGap(rng, rate())
			if change := r.change(logs); due > change && logs < p.Logs {
				due = change // nothing arrived before the next log: draw again from there
				logs++
			} else if due > p.Length || !yield(due) {
				return
			}
		}
	}
	sleep := func(d time.Duration) {
		if rate() >= manyRate {
			d = max(d, manyWake)
		}
		sleepOrEnd(ctx, d)
	}
	defer Pace()()
	r.began = time.Now().Add(p.Warmup)
	return late, Offer(ctx, r.began, arrivals, sleep, func(due, _ time.Duration) error {
		return r.send(ctx, t, rng.IntN(logs), record, due, late)
	})
}

// sleepOrEnd is like Sleep, but a long one ends with ctx.
func sleepOrEnd(ctx context.Context, d time.Duration) {
	const exact = 50 * time.Millisecond
	end := time.Now().Add(d)
	if d <= exact {
		Sleep(d)
	} else if retry.Sleep(ctx, d-exact) == nil {
		Sleep(max(time.Until(end), 0))
	}
}

// send starts one append and accounts for it.
func (r *run) send(ctx context.Context, t Target, log int, record []byte, due time.Duration, late *histogram) error {
	o := r.ops.Get().(*op)
	o.due = due
	r.mu.Lock()
	r.outstanding++
	r.mu.Unlock()
	err := t.Append(log, record, o)
	at := time.Since(r.began)
	for r.plan.Patient && errors.Is(err, ErrRefused) && at < r.plan.Length+inTime && ctx.Err() == nil {
		Sleep(manyWake)
		err = t.Append(log, record, o)
		at = time.Since(r.began)
	}
	if err != nil && !errors.Is(err, ErrRefused) {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil {
		r.outstanding--
		r.ops.Put(o)
	}
	if k := r.interval(due); k >= 0 {
		late.add(at - due)
		if r.counts[k].Offered++; err == nil {
			r.counts[k].Sent++
		} else {
			r.counts[k].Refused++
		}
	}
	return nil
}

// change returns the time at which the next log is added.
func (r *run) change(logs int) time.Duration {
	p := &r.plan
	return p.Length * time.Duration(logs-p.FirstLogs+1) / time.Duration(p.Logs-p.FirstLogs+1)
}

func (r *run) point(late *histogram, cpu time.Duration) *Point {
	r.mu.Lock()
	defer r.mu.Unlock()
	pt := &Point{
		Plan:      r.plan,
		Seconds:   r.plan.Length.Seconds(),
		Quantiles: r.all.quantiles(),
		LateP99:   late.quantiles().P99,
	}
	logs := r.plan.FirstLogs
	for k, c := range r.counts {
		c.Unanswered = c.Sent - c.Completed - c.Failed
		at := time.Duration(k) * r.plan.Interval
		for logs < r.plan.Logs && r.change(logs) <= at {
			logs++
		}
		length := min(r.plan.Interval, r.plan.Length-at).Seconds()
		pt.Intervals = append(pt.Intervals, Interval{
			At:        at.Seconds(),
			Logs:      logs,
			Rate:      float64(c.Completed) / length,
			Counts:    c,
			Quantiles: r.parts[k].quantiles(),
		})
		pt.Offered += c.Offered
		pt.Sent += c.Sent
		pt.Refused += c.Refused
		pt.Completed += c.Completed
		pt.Failed += c.Failed
		pt.Unanswered += c.Unanswered
		pt.InTime += c.InTime
	}
	if pt.Offered > 0 {
		pt.Achieved = float64(pt.InTime) / float64(pt.Offered)
	}
	if pt.Completed > 0 {
		pt.ClientCPU = Micros(cpu) / float64(pt.Completed)
	}
	if r.firstErr != nil {
		pt.FirstErr = r.firstErr.Error()
	}
	return pt
}

// achievedLeast is the fraction of offered appends that must complete in time.
const achievedLeast = 0.99

// KeptUp reports whether the target has completed nearly all appends in time.
func (p *Point) KeptUp() bool { return p.Achieved >= achievedLeast }
