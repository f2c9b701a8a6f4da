package paper

import (
	"fmt"

	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/bench/figure"
	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/loadgen"
)

// costPoint is the cost of an append in one setting.
type costPoint struct {
	What  string         `json:"what"`
	X     float64        `json:"x"`
	Point *loadgen.Point `json:"point"`
}

// costFigure measures CPU time and latency per append while varying one parameter at a time. The
// defaults are 3 nodes, 8 logs, 128 bytes and 2,000 appends per second. Large records use lower
// rates, so that the disk is not the bottleneck.
func (o *options) costFigure(r *report) error {
	logs, sizes := []int{1, 10, 100, 1000, 10000}, []int{0, 128, 1 << 10, 8 << 10, 64 << 10, 512 << 10, 1 << 20}
	batches, windows := []int{1, 2, 4, 16, 64, 256}, []int{1, 4, 16, 64, 256, 1024}
	if o.quick {
		logs, sizes, batches, windows = []int{1, 100}, []int{0, 8 << 10}, []int{1, 16}, []int{4, 1024}
	}
	one := func(what string, x float64, c *cluster.Cluster, client *load.Client, p loadgen.Plan) error {
		before := c.CPUTime()
		pt, err := client.Run(p)
		if err != nil {
			return fmt.Errorf("%s %g: %w", what, x, err)
		}
		pt.NodeCPU = float64(c.CPUTime()-before) / 1e3 / float64(max(1, pt.Completed))
		r.Cost = append(r.Cost, &costPoint{what, x, pt})
		return nil
	}
	base := o.plan(o.seed)
	base.Logs, base.Rate = 8, 2000
	nodes := []int{3, 4, 5, 6}
	if o.quick {
		nodes = []int{3, 6}
	}
	for _, nodes := range nodes {
		err := o.cluster(cluster.Config{Dir: o.disk, Nodes: nodes}, func(c *cluster.Cluster) error {
			client, err := c.Client(o.cpus, "cost", nodes/2+1, "disk")
			if err != nil {
				return err
			}
			defer client.Stop()
			if err := one("nodes", float64(nodes), c, client, base); err != nil || nodes != 3 {
				return err
			}
			for _, n := range sizes {
				p := base
				p.RecordBytes, p.Rate = n, min(2000, 16e6/float64(max(1, n)))
				if err := one("bytes", float64(n), c, client, p); err != nil {
					return err
				}
			}
			for _, n := range logs {
				p := base
				p.Logs = n
				if err := one("logs", float64(n), c, client, p); err != nil {
					return err
				}
			}
			// Each of these uses a new client, at 500 batches a second.
			for _, n := range batches {
				p := base
				p.Rate = 500
				if err := o.other(c, 0, n,
					func(client *load.Client) error { return one("batch", float64(n), c, client, p) }); err != nil {
					return err
				}
				perRecord(r.Cost[len(r.Cost)-1].Point, n)
			}
			// Keep the window full. The client's CPU time includes refused appends.
			for _, n := range windows {
				p := base
				p.Logs, p.Rate = 1, 20_000
				if err := o.other(c, n, 1,
					func(client *load.Client) error { return one("window", float64(n), c, client, p) }); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	for _, what := range []string{"logs", "bytes", "batch", "window", "nodes"} {
		node, client, p50 := figure.Line{Name: "nodes, µs of processor"}, figure.Line{Name: "client, µs of processor"},
			figure.Line{Name: "p50, µs"}
		for _, c := range r.Cost {
			if c.What == what {
				node.Add(max(1, c.X), c.Point.NodeCPU)
				client.Add(max(1, c.X), c.Point.ClientCPU)
				p50.Add(max(1, c.X), c.Point.P50)
			}
		}
		if err := o.figures.DrawLog("cost-"+what, "Cost of an append against "+what, what, "µs", node, client,
			p50); err != nil {
			return err
		}
	}
	return nil
}

// other runs f with a new client that has the given append window and batch size.
func (o *options) other(c *cluster.Cluster, window, batch int, f func(*load.Client) error) error {
	client, err := c.BatchClient(o.cpus, fmt.Sprintf("cost-w%d-b%d-", window, batch), 2, "disk", window, batch)
	if err != nil {
		return err
	}
	defer client.Stop()
	return f(client)
}

// perRecord converts CPU time per batch to CPU time per record.
func perRecord(p *loadgen.Point, batch int) {
	p.ClientCPU /= float64(batch)
	p.NodeCPU /= float64(batch)
}
