package security

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/btrlog/btrlog/bench/cluster"
	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/internal/testkit/stats"
)

// Rates are in appends per second.
const (
	quietRate = 2000
	quota     = 1000 // of the noisy tenant
	// withinRate leaves room for the variation of Poisson arrivals.
	withinRate = 0.9 * quota
	overRate   = 10 * quota
)

// The noisy client starts first and ends last. Its head start uses up the burst that a quota
// allows, so a block shows the steady state.
const (
	noiseWarmup = 300 * time.Millisecond
	quietLength = 800 * time.Millisecond
	noiseLength = quietLength + 100*time.Millisecond
)

// noise is one kind of noisy client.
type noise struct {
	name  string
	logs  int
	flood bool    // it ignores the pauses that the nodes ask for
	must  float64 // 0 means no target
}

var noises = []noise{
	{name: "one log", logs: 1, must: 1.5},
	{name: "100 logs", logs: 100, must: 1.5},
	{name: "ignores pauses", logs: 1, flood: true},
}

func (b *bench) tenants(ctx context.Context) error {
	for _, n := range noises {
		if err := b.beside(ctx, n); err != nil {
			return fmt.Errorf("%s: %w", n.name, err)
		}
	}
	return nil
}

// tenantClient starts a client process of a tenant.
func (b *bench) tenantClient(c *cluster.Cluster, tenant string, flood bool) (client *load.Client, err error) {
	if c.Credentials, err = certificate(c, tenant, tenant); err != nil {
		return nil, err
	}
	if flood {
		return load.StartClient(FloodKind, b.cpus, c.StoreURL(), tenant+".log", c.Credentials)
	}
	return c.Client(b.cpus, tenant+".log", 2, "disk")
}

// beside measures a quiet tenant while the noisy one alternates between two rates.
func (b *bench) beside(ctx context.Context, n noise) (err error) {
	c, err := cluster.Start(b.sealedAndPlain(b.tmpfs)[0].Config)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Stop()) }()
	if err := setQuota(c, "noisy", "--appends", strconv.Itoa(quota)); err != nil {
		return err
	}
	quiet, err := b.tenantClient(c, "quiet", false)
	if err != nil {
		return err
	}
	defer quiet.Stop()
	noisy, err := b.tenantClient(c, "noisy", n.flood)
	if err != nil {
		return err
	}
	defer noisy.Stop()
	if err := noisy.Open(n.logs); err != nil {
		return err
	}
	rates := []float64{overRate, withinRate}
	var seed uint64
	var lost int64
	var excess []*load.Point
	v, err := b.turns(ctx, len(rates), func(i int) (float64, error) {
		seed++
		q, p, err := together(quiet, noisy, load.Plan{Rate: rates[i], Logs: n.logs, Seed: seed})
		if err != nil {
			return 0, err
		}
		if lost += int64(q.Offered - q.Completed); i == 0 {
			excess = append(excess, p)
		}
		// Let the noisy tenant wait until its quota has recovered from the overuse. Otherwise its
		// next block would exceed the quota.
		return q.P99, sleep(ctx, []time.Duration{600 * time.Millisecond, 0}[i])
	})
	if err != nil {
		return err
	}
	r := stats.Compare(v[0], v[1])
	what := "noisy tenant, " + n.name + ": "
	b.rows.AtMost(what+"the quiet one's p99, over that within the quota", r, n.must, 0)
	b.rows.None(what+"the quiet one's appends that were refused or failed", lost)
	var offered, completed, seconds float64
	for _, p := range excess {
		offered, completed, seconds = offered+float64(p.Offered), completed+float64(p.Completed), seconds+p.Seconds
	}
	if !n.flood {
		b.rows.Printed(what+"its committed rate over its quota", completed/seconds/quota)
	}
	counts, err := c.Metrics(ctx, c.Addresses()...)
	note("%sp99 %.0f µs and %.0f µs; it offered %.0f/s; the nodes refused %.0f requests for the quota", what,
		r.A, r.B, offered/seconds, counts["btrlog_node_over_quota_total"].Sum)
	return err
}

// together runs one block of both clients.
func together(quiet, noisy *load.Client, plan load.Plan) (q, n *load.Point, err error) {
	plan.RecordBytes, plan.Warmup, plan.Length, plan.Interval = smallBytes, noiseWarmup, noiseLength, quietLength
	var wg sync.WaitGroup
	var noisyErr error
	noisePlan := plan
	noisePlan.Seed = ^plan.Seed // with the same seed, both tenants would send at related times
	wg.Go(func() { n, noisyErr = noisy.Run(noisePlan) })
	plan.Rate, plan.Logs, plan.Length = quietRate, 1, quietLength
	q, err = quiet.Run(plan)
	wg.Wait()
	return q, n, errors.Join(err, noisyErr)
}
