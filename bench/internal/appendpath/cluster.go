package appendpath

import (
	"cmp"
	"context"
	"errors"
	"runtime"
	"time"

	"github.com/btrlog/btrlog/bench/cluster"
	"github.com/btrlog/btrlog/bench/load"
)

// site is the nodes, and the client processes that use them.
type site struct {
	*cluster.Cluster
	clients []*worker
}

func (o *options) startSite() (*site, error) {
	c, err := cluster.Start(cluster.Config{Binary: o.binary, Dir: o.dir, Nodes: o.nodes, Flags: o.flags})
	return &site{Cluster: c}, err
}

// client starts a client process of the given program. An empty path means this program.
func (c *site) client(ctx context.Context, program string) (*worker, error) {
	cmd := load.Self(ctx, clientRole, c.StoreURL())
	cmd.Path = cmp.Or(program, cmd.Path)
	p, _, err := load.StartReady(cmd)
	if err != nil {
		return nil, err
	}
	c.clients = append(c.clients, &worker{p})
	return &worker{p}, nil
}

func (c *site) stop() error {
	for _, p := range c.clients {
		p.Stop()
	}
	return c.Stop()
}

// collections returns the nodes' total garbage collection cycles and their longest recent pause.
func (c *site) collections() (cycles float64, longest time.Duration, err error) {
	m, err := c.Metrics(context.Background(), c.Addresses()...)
	return m["btrlog_node_gc_cycles_total"].Sum, time.Duration(m["btrlog_node_gc_pause_longest_seconds"].Max * 1e9), err
}

// apart pins the client and the nodes to different CPUs, so that the client cannot starve the
// nodes.
func (c *site) apart() error {
	if runtime.NumCPU() < 2 {
		return errors.New("two processors are needed")
	}
	var errs []error
	for range 2 { // the second pass catches threads created during the first
		for _, p := range c.clients {
			errs = append(errs, load.Pin(p.Pid, 0))
		}
		for _, pid := range c.Pids() {
			errs = append(errs, load.Pin(pid, 1))
		}
	}
	return errors.Join(errs...)
}

// rest waits until the nodes have finished archiving and are almost idle.
func (c *site) rest() error { return c.Rest(100*time.Millisecond, 5*time.Millisecond) }

// worker is a client process.
type worker struct{ *load.Process }

// order sends an order to a client process and returns the reply.
func (p *worker) order(o order) (*answer, error) {
	a := new(answer)
	if err := p.Ask(o, a); err != nil {
		return nil, err
	}
	if a.Error != "" {
		return nil, errors.New(a.Error)
	}
	return a, nil
}
