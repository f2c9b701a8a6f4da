package admin

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/cluster/survey"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/node"
)

// Outage is what the nodes know while a command cannot read the metadata.
type Outage struct {
	Store health.Store
	Nodes []meta.NodeRecord // as a node last read them
	// Err is why the metadata cannot be read. A command ends with it, after it has shown the rest.
	Err error

	cluster string
}

// WithOrWithoutStore connects and calls with. If that fails for want of the object store, and one
// of the given nodes answers, it calls without instead.
func WithOrWithoutStore(
	cmd *cobra.Command, c *cli.Connection, with func(*btrlog.Client) error, without func(*Outage) error,
) error {
	ctx := cmd.Context()
	err := c.With(func(_ context.Context, _ *cobra.Command, client *btrlog.Client, _ []string) error {
		return with(client)
	})(cmd, nil)
	if err == nil || ctx.Err() != nil || errors.Is(err, btrlog.ErrDenied) {
		return err
	}
	cfg, invalid := c.Config(cmd)
	if invalid != nil {
		return err
	}
	if o := findOutage(ctx, c, cfg.Nodes, err); o != nil {
		return cli.Interrupted(ctx, without(o))
	}
	return err
}

// findOutage asks the given nodes for the others. It returns nil if none answers, or if the store
// is not the cause of the error.
func findOutage(ctx context.Context, c *cli.Connection, addresses []string, cause error) *Outage {
	limited, cancel := context.WithTimeout(ctx, min(c.Timeout, cli.ReplyTimeout))
	defer cancel()
	outages := make(chan *Outage, len(addresses))
	for _, address := range addresses {
		go func() { outages <- outageAt(limited, c, address, cause) }()
	}
	var all *Outage
	for range addresses {
		all = all.join(<-outages)
	}
	if all != nil {
		all.refresh(ctx, c)
	}
	return all
}

// refresh lets each node speak for itself. Its peers may have read the list before it got a new
// disk, and it would then count as absent from all its logs.
func (o *Outage) refresh(ctx context.Context, c *cli.Connection) {
	ctx, cancel := context.WithTimeout(ctx, min(c.Timeout, GlanceTimeout))
	defer cancel()
	var wg sync.WaitGroup
	for i, r := range o.Nodes {
		wg.Go(func() {
			var s node.Status
			if r.State == meta.Retired || c.GetJSON(ctx, r.HTTP, node.StatusPath+"?log=0", &s) != nil {
				return
			}
			s.Peers = nil
			if s.Node == r.ID && s.Cluster == o.cluster && s.Incarnation != r.Incarnation.String() {
				o.Nodes[i] = s.Registry()[0]
			}
		})
	}
	wg.Wait()
}

// join adds the nodes that only other knows, because each node has read the list at another time.
// Either outage may be nil.
func (o *Outage) join(other *Outage) *Outage {
	if o == nil || other == nil {
		return cmp.Or(o, other)
	}
	o.Nodes = append(o.Nodes, other.Nodes...)
	slices.SortStableFunc(o.Nodes, func(a, b meta.NodeRecord) int { return cmp.Compare(a.ID, b.ID) })
	o.Nodes = slices.CompactFunc(o.Nodes, func(a, b meta.NodeRecord) bool { return a.ID == b.ID })
	return o
}

func outageAt(ctx context.Context, c *cli.Connection, address string, cause error) *Outage {
	var s node.Status
	if c.GetJSON(ctx, address, node.StatusPath+"?log=0", &s) != nil { // no log has that ID
		return nil
	}
	o := &Outage{Store: s.Answer().Store, Nodes: s.Registry(), Err: cause, cluster: s.Cluster}
	if o.Store.Fault != health.StoreLost {
		if !errors.Is(cause, btrlog.ErrUnavailable) {
			return nil
		}
		o.Store = health.Store{Fault: health.StoreDown, Why: cli.Message(cause)}
	}
	return o
}

// Survey is like SurveyCluster, with what the nodes know.
func (o *Outage) Survey(ctx context.Context, c *cli.Connection) (*Report, error) {
	rep := newReport(c)
	s, err := survey.FromNodes(ctx, survey.Config{Ask: rep.asker(c, min(c.Timeout, cli.ReplyTimeout)),
		Sleep: retry.Sleep, Now: time.Now}, o.Nodes, o.Store)
	if err != nil {
		return nil, err
	}
	s.Mirrors = rep.askMirrors(ctx, c)
	rep.fill(s)
	rep.Outage = o.Err
	return rep, nil
}

// NodeInfos converts the records of nodes.
func NodeInfos(records []meta.NodeRecord) []btrlog.NodeInfo {
	nodes := make([]btrlog.NodeInfo, len(records))
	for i, r := range records {
		nodes[i] = btrlog.NodeInfo{Name: string(r.ID), Zone: r.Zone, UDP: r.UDP, HTTP: r.HTTP, Shards: r.Shards,
			State: string(r.State), Incarnation: uint64(r.Incarnation), Failed: r.Failed, Stopped: r.Stopped}
	}
	return nodes
}
