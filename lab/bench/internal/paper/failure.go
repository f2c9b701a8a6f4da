package paper

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/bench/figure"
	"github.com/btrlog/btrlog/lab/loadgen"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

// The run of failureFigure has three phases of equal length.
const (
	whole = iota
	killed
	back
	thirds
)

const (
	perThird = 10 // intervals
	lost     = 2  // the node that is killed
)

// quantiles are the quantiles that figure 7 shows for each interval.
var quantiles = []struct {
	name  string
	paper float64 // how much higher it was in the paper with a node killed
	of    func(loadgen.Interval) float64
}{
	{"p50", 0.21, func(i loadgen.Interval) float64 { return i.P50 }},
	{"p95", 0.13, func(i loadgen.Interval) float64 { return i.P95 }},
	{"p99", 0.15, func(i loadgen.Interval) float64 { return i.P99 }},
}

// failureFigure kills a node after a third of the run and restarts it after two thirds. A control
// run follows, with the same arrivals and delays, in which no node is killed.
func (o *options) failureFigure(r *report) error {
	p := o.plan(o.seed)
	third := 2 * o.length
	p.Length, p.Interval = thirds*third, third/perThird
	var err error
	if r.Failure, err = o.failureRun(p, third); err != nil {
		return err
	}
	if r.FailureControl, err = o.failureRun(p, 0); err != nil {
		return err
	}
	bad := r.Failure.Failed + r.Failure.Unanswered + r.Failure.Refused
	r.Rows.None("appends that failed, were refused or got no reply while a node was killed and restarted", int64(bad))
	change := func(of func(loadgen.Interval) float64) float64 {
		run := thirdsOf(r.Failure, of)
		return 100 * (run[killed]/run[whole] - 1)
	}
	r.summary.Add("one node killed, injected delay; %d appends failed\t%+.0f %%\t%+.0f %%",
		bad, change(quantiles[0].of), change(quantiles[2].of))
	var lines []figure.Line
	for k, q := range quantiles {
		run, control := thirdsOf(r.Failure, q.of), thirdsOf(r.FailureControl, q.of)
		if run[whole] == 0 || control[whole] == 0 {
			return fmt.Errorf("nothing was committed before the node was killed")
		}
		r.Rows.Printed(fmt.Sprintf("change in %s after a node is killed, %% (the paper reports +%.0f %%)",
			q.name, 100*q.paper), change(q.of))
		r.Rows.Printed("the same for the injected delays alone, %", 100*(o.drawn(2)[k]/o.drawn(3)[k]-1))
		r.Rows.Printed("the same for the control, in which no node is killed, %",
			100*(control[killed]/control[whole]-1))
		r.Rows.Printed(fmt.Sprintf("change in %s from before the kill to after the restart, %%", q.name),
			100*(run[back]/run[whole]-1))
		l, c := figure.Line{Name: q.name}, figure.Line{Name: q.name + ", control", Rule: true}
		for i, x := range r.Failure.Intervals {
			l.Add(x.At, q.of(x)/1e3)
			if i < len(r.FailureControl.Intervals) {
				c.Add(x.At, q.of(r.FailureControl.Intervals[i])/1e3)
			}
		}
		if k == 1 { // three quantiles and three levels cannot be told apart
			continue
		}
		paper := figure.Line{Name: fmt.Sprintf("paper: %s + %.0f %%", q.name, 100*q.paper), Rule: true}
		for _, at := range []time.Duration{third, 2 * third} {
			paper.Add(at.Seconds(), run[whole]*(1+q.paper)/1e3)
		}
		lines = append(lines, l, c, paper)
	}
	return o.figures.Draw("failure", fmt.Sprintf("One node killed at %v, started at %v", third, 2*third), "s",
		"ms", true, lines...)
}

// failureRun performs one run. If the duration named third is not 0, a node is killed after that
// time and restarted after twice that time.
func (o *options) failureRun(p loadgen.Plan, third time.Duration) (pt *loadgen.Point, err error) {
	err = o.cluster(cluster.Config{Dir: o.tmpfs, Nodes: 3, Jitter: o.jitter}, func(c *cluster.Cluster) error {
		client, err := c.Client(o.cpus, "failure", 2, "disk")
		if err != nil {
			return err
		}
		defer client.Stop()
		type result struct {
			pt  *loadgen.Point
			err error
		}
		done := make(chan result, 1)
		if err := client.Open(p.Logs); err != nil { // open first, so that the timers below align with the run
			return err
		}
		go func() {
			pt, err := client.Run(p)
			done <- result{pt, err}
		}()
		kill, start := time.NewTimer(p.Warmup+third), time.NewTimer(p.Warmup+2*third)
		defer kill.Stop()
		defer start.Stop()
		if third == 0 {
			kill.Stop()
			start.Stop()
		}
		for {
			select {
			case <-kill.C:
				c.KillNode(lost)
			case <-start.C:
				if err := c.StartNode(lost); err != nil {
					return err
				}
			case res := <-done:
				pt = res.pt
				return res.err
			}
		}
	})
	return pt, err
}

// thirdsOf returns a quantile's median in each phase. It skips the intervals in which the node
// stops or starts.
func thirdsOf(pt *loadgen.Point, of func(loadgen.Interval) float64) (m [thirds]float64) {
	var all [thirds][]float64
	for i, x := range pt.Intervals {
		if t := i / perThird; t < thirds && (i%perThird > 0 || t == whole) {
			all[t] = append(all[t], of(x))
		}
	}
	for t := range m {
		m[t] = stats.Median(all[t])
	}
	return m
}

// drawn returns the quantiles of the second smallest injected delay among the nodes. This is the
// ideal latency of a quorum of two.
func (o *options) drawn(nodes int) []float64 {
	rng := rand.New(rand.NewPCG(o.seed, 7))
	us := make([]float64, 100_000)
	for i := range us {
		d := make([]time.Duration, nodes)
		for k := range d {
			d[k] = o.jitter.Draw(rng)
		}
		slices.Sort(d)
		us[i] = float64(d[1]) / 1e3
	}
	return []float64{stats.At(us, 0.5), stats.At(us, 0.95), stats.At(us, 0.99)}
}
