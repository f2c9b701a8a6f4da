package manylogs

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/btrlog/btrlog"
)

// deletedResult describes the data that nodes still store for deleted logs.
type deletedResult struct {
	Logs int `json:"logs"`
	// DeleteSeconds is the time to delete all logs, 64 at a time.
	DeleteSeconds float64 `json:"delete_seconds"`
	// Nodes lists each node's remaining data. GoneSeconds is the time from the last deletion until
	// nothing remained, or -1 if data remains.
	Nodes       []remains `json:"nodes"`
	GoneSeconds []float64 `json:"gone_seconds"`
	Passed      bool      `json:"passed"` // nobody holds anything
}

// remains is what a node holds, summed over its shards.
type remains struct {
	Logs    float64 `json:"logs"`    // that it remembers, in any state
	Streams float64 `json:"streams"` // in its storage engine
	Bytes   float64 `json:"bytes"`   // of records
}

func (c *site) remains(ctx context.Context, address string) (remains, error) {
	m, err := c.Metrics(ctx, address)
	return remains{m["btrlog_node_logs"].Sum, m["btrlog_node_streams"].Sum, m["btrlog_node_payload_bytes"].Sum}, err
}

func (o *options) deleted(ctx context.Context) (any, error) {
	set(&o.logs, 10_000)
	set(&o.shards, 1)
	c, client, err := o.begin(ctx)
	if err != nil {
		return nil, err
	}
	defer c.stop()
	defer client.Close()
	name := func(i int) string { return fmt.Sprintf("deleted-%05d", i) }
	if err := each(ctx, o.logs, 64, func(i int) error {
		if _, err := client.Create(ctx, name(i), btrlog.LogOptions{}); err != nil {
			return err
		}
		w, err := client.OpenWriter(ctx, name(i), btrlog.WriterOptions{})
		if err != nil {
			return err
		}
		lsn, err := w.Append(ctx, fmt.Appendf(nil, "the only record of log %d", i))
		if err == nil {
			err = w.Sync(ctx, lsn)
		}
		if err == nil {
			err = w.Close(ctx)
		}
		return err
	}); err != nil {
		return nil, err
	}
	began := time.Now()
	if err := each(ctx, o.logs, 64, func(i int) error { return client.Delete(ctx, name(i)) }); err != nil {
		return nil, err
	}
	res := deletedResult{Logs: o.logs, DeleteSeconds: time.Since(began).Seconds(),
		Nodes: make([]remains, len(c.Nodes)), GoneSeconds: make([]float64, len(c.Nodes))}
	began = time.Now()
	tick := time.NewTicker(30 * time.Second)
	defer tick.Stop()
	for !res.Passed && time.Since(began) < o.settle {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		res.Passed = true
		for i, n := range c.Nodes {
			if res.Nodes[i], err = c.remains(ctx, n.Address); err != nil {
				return nil, err
			}
			if res.Nodes[i] != (remains{}) {
				res.GoneSeconds[i], res.Passed = -1, false
			} else if res.GoneSeconds[i] <= 0 {
				res.GoneSeconds[i] = time.Since(began).Seconds()
			}
		}
		fmt.Fprintf(os.Stderr, "%4.0f s after the deletions, the nodes store %+v\n",
			time.Since(began).Seconds(), res.Nodes)
	}
	return res, nil
}
