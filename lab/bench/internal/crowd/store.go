package crowd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/btrlog/btrlog/lab/rig/bucket"
	"github.com/btrlog/btrlog/lab/rig/stats"
	"github.com/btrlog/btrlog/objstore/localdir"
)

// diskBudget is so small that within seconds the nodes take appends only as fast as they archive.
const diskBudget = "1GiB"

// cloud is an object store as a node in a cloud sees it on a bad day.
var cloud = bucket.Distance{Request: 150 * time.Millisecond, UploadBytesPerSecond: 30e6}

// storeRows compares the sustained rate on a distant object store with that on a near one.
func (b *bench) storeRows(ctx context.Context) error {
	var far, near []float64
	for range b.rounds {
		rate, err := b.rateOn(ctx, cloud)
		if err != nil {
			return err
		}
		far = append(far, rate)
		if rate, err = b.rateOn(ctx, bucket.Distance{}); err != nil {
			return err
		}
		near = append(near, rate)
	}
	rate := stats.Compare(far, near)
	what := fmt.Sprintf("a store of %v a request: %.0f MB/s over %.0f without delay", cloud.Request, rate.A, rate.B)
	b.rows.AtLeast(what, rate, 0.8, 0.95)
	return nil
}

func (b *bench) rateOn(ctx context.Context, distance bucket.Distance) (rate float64, err error) {
	dir, err := os.MkdirTemp(b.nodes.Dir, "btrlog-store-")
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	store, err := localdir.Open(dir, localdir.Options{})
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	proxy := bucket.NewStoreProxy(store)
	defer proxy.Close()
	proxy.SetDistance(distance)

	nodes := b.nodes
	nodes.Store = proxy.URL
	nodes.Flags = []string{"--disk-budget", diskBudget}
	o, err := b.measureOn(ctx, nodes, plan{clients: 1, logs: 1, bytes: 8 << 10, length: 4 * b.length})
	return o.rate, err
}
