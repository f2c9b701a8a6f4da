package paper

import (
	"fmt"
	"time"

	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/bench/figure"
	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/loadgen"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

// loadFigure adds logs over time and plots the latency against the rate.
func (o *options) loadFigure(r *report) error {
	type curve struct {
		durability string
		point      **loadgen.Point
	}
	curves := []curve{{"disk", &r.Load}, {"memory", &r.LoadMemory}}
	var lines []figure.Line
	for _, x := range curves {
		err := o.cluster(nodesFor(x.durability, o.disk), func(c *cluster.Cluster) error {
			client, err := c.Client(o.cpus, "load-"+x.durability, 2, x.durability)
			if err != nil {
				return err
			}
			defer client.Stop()
			before := c.CPUTime()
			pt, err := client.Run(loadgen.Plan{Rate: o.peak, FirstLogs: 1, Logs: 60, RecordBytes: 128,
				Warmup: o.length / 5, Length: 6 * o.length, Seed: o.seed})
			if err != nil {
				return err
			}
			pt.NodeCPU = float64(c.CPUTime()-before) / 1e3 / float64(max(1, pt.Completed))
			*x.point = pt
			r.summarizeLoad(x.durability, pt)
			return nil
		})
		if err != nil {
			return err
		}
		p50 := figure.Line{Name: x.durability + " p50", Dots: true}
		p99 := figure.Line{Name: x.durability + " p99", Dots: true}
		for _, i := range (*x.point).Intervals {
			if i.Completed > 0 {
				p50.Add(i.Rate/1e3, i.P50/1e3)
				p99.Add(i.Rate/1e3, i.P99/1e3)
			}
		}
		lines = append(lines, p50, p99)
	}
	return o.figures.Draw("load", "Latency against load, 3 nodes, 2 of 3", "appends/s, thousands", "ms", true, lines...)
}

// nodesFor returns the fastest node configuration for a durability. Memory durability needs
// buffered nodes, because a direct write always waits for the device.
func nodesFor(durability, dir string) cluster.Config {
	cfg := cluster.Config{Dir: dir, Nodes: 3}
	if durability == "memory" {
		cfg.Flags = []string{"--buffered"}
	}
	return cfg
}

func (o *options) quorumFigure(r *report) error {
	var lines []figure.Line
	for _, jitter := range []bool{true, false} {
		cfg := cluster.Config{Dir: o.tmpfs, Nodes: 3}
		word, p99Most := "no delay", 0.0
		if jitter {
			cfg.Jitter, word, p99Most = o.jitter, "injected delay", 1
		}
		err := o.cluster(cfg, func(c *cluster.Cluster) error {
			two, err := c.Client(o.cpus, "two", 2, "disk")
			if err != nil {
				return err
			}
			defer two.Stop()
			three, err := c.Client(o.cpus, "three", 3, "disk")
			if err != nil {
				return err
			}
			defer three.Stop()
			var p50, p99 [2][]float64
			for k := range o.blocks {
				for i, client := range []*load.Client{two, three} {
					pt, err := client.Run(o.plan(o.seed + uint64(k)))
					if err != nil {
						return err
					}
					p50[i], p99[i] = append(p50[i], pt.P50), append(p99[i], pt.P99)
				}
			}
			r.compare("quorum 2 of 3 relative to 3 of 3, "+word, p50, p99, 0, p99Most)
			if jitter {
				for i, name := range []string{"2 of 3", "3 of 3"} {
					x, y := figure.Line{Name: name + " p50"}, figure.Line{Name: name + " p99"}
					for k := range p50[i] {
						x.Add(float64(k+1), p50[i][k]/1e3)
						y.Add(float64(k+1), p99[i][k]/1e3)
					}
					lines = append(lines, x, y)
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return o.figures.Draw("quorum", "2 of 3 against 3 of 3, jitter injected", "block", "ms", false, lines...)
}

// zoneRTT are the paper's round-trip times to three zones.
var zoneRTT = []time.Duration{270 * time.Microsecond, 440 * time.Microsecond, 540 * time.Microsecond}

func (o *options) zonesFigure(r *report) error {
	run := func(rtt []time.Duration, f func([]*load.Client) error) error {
		return o.cluster(cluster.Config{Dir: o.disk, Nodes: 3, RTT: rtt}, func(c *cluster.Cluster) error {
			client, err := c.Client(o.cpus, "zones", 2, "disk")
			if err != nil {
				return err
			}
			defer client.Stop()
			return f([]*load.Client{client})
		})
	}
	return run(zoneRTT, func(a []*load.Client) error {
		return run(make([]time.Duration, 3), func(b []*load.Client) error {
			var p50, p99 [2][]float64
			for k := range o.blocks {
				for i, client := range append(a, b...) {
					pt, err := client.Run(o.plan(o.seed + uint64(k)))
					if err != nil {
						return err
					}
					p50[i], p99[i] = append(p50[i], pt.P50), append(p99[i], pt.P99)
				}
			}
			r.compare(fmt.Sprintf("zones with round trips of %v to %v, relative to no delay", zoneRTT[0], zoneRTT[2]),
				p50, p99, 0, 0)
			r.Rows.Printed("p50 minus the control's p50, in round trips to the second-nearest zone",
				(stats.Median(p50[0])-stats.Median(p50[1]))/float64(zoneRTT[1].Microseconds()))
			x, y := figure.Line{Name: "three zones p50"}, figure.Line{Name: "no delay p50"}
			for k := range p50[0] {
				x.Add(float64(k+1), p50[0][k]/1e3)
				y.Add(float64(k+1), p50[1][k]/1e3)
			}
			return o.figures.Draw("zones", "Three zones, 270, 440, 540 µs injected", "block", "ms", false, x, y)
		})
	})
}

func (o *options) ssdFigure(r *report) error {
	return o.cluster(nodesFor("memory", o.disk), func(m *cluster.Cluster) error {
		memory, err := m.Client("all", "memory", 2, "memory")
		if err != nil {
			return err
		}
		defer memory.Stop()
		return o.cluster(nodesFor("disk", o.disk), func(c *cluster.Cluster) error {
			disk, err := c.Client("all", "disk", 2, "disk")
			if err != nil {
				return err
			}
			defer disk.Stop()
			return o.ssdBlocks(r, memory, disk)
		})
	})
}

func (o *options) ssdBlocks(r *report, memory, disk *load.Client) error {
	var p50, p99 [2][]float64
	const appends = 400
	for k := range o.blocks + 1 {
		for i, client := range []*load.Client{memory, disk} {
			took, err := client.Closed(appends, 128)
			if err != nil {
				return err
			}
			if k == 0 {
				continue // to warm up
			}
			p50[i] = append(p50[i], stats.Median(took).Seconds()*1e6)
			p99[i] = append(p99[i], stats.At(took, 0.99).Seconds()*1e6)
		}
	}
	r.compare("memory durability on buffered nodes, relative to disk", p50, p99, 0.5, 0)
	x, y := figure.Line{Name: "memory p50"}, figure.Line{Name: "disk p50"}
	for k := range p50[0] {
		x.Add(float64(k+1), p50[0][k]/1e3)
		y.Add(float64(k+1), p50[1][k]/1e3)
	}
	return o.figures.Draw("ssd", "Durable in memory against on disk", "block", "ms", false, x, y)
}
