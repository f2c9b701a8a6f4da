package security

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bench/cluster"
	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/internal/testkit/stats"
)

// tenant owns the logs of all parts that have only one tenant.
const tenant = "bench"

// smallBytes is the size of a small record.
const smallBytes = 128

// side is one of two clusters in a comparison.
type side struct {
	cluster.Config
	client string // the client's program, or empty for this one
}

func (b *bench) sealedAndPlain(dir string) [2]side {
	plain := cluster.Config{Binary: b.binary, Dir: dir, Nodes: 3}
	sealed := plain
	sealed.Secure = true
	return [2]side{{Config: sealed}, {Config: plain}}
}

// withClusters runs f while both clusters are up. The client of a secure cluster has a quota that
// it never reaches, so the comparison includes the cost of counting.
func withClusters(sides [2]side, f func(clusters []*cluster.Cluster) error) (err error) {
	var clusters []*cluster.Cluster
	for _, s := range sides {
		c, startErr := cluster.Start(s.Config)
		if startErr != nil {
			return startErr
		}
		defer func() { err = errors.Join(err, c.Stop()) }()
		c.ClientProgram, clusters = s.client, append(clusters, c)
		if s.Secure {
			if err := setQuota(c, tenant, "--appends", "100000000", "--bytes", "100GiB"); err != nil {
				return err
			}
			if c.Credentials, err = certificate(c, tenant, tenant); err != nil {
				return err
			}
		}
	}
	return f(clusters)
}

// setQuota sets a tenant's limits. It restarts the nodes, because they would otherwise apply the
// limits only after a delay.
func setQuota(c *cluster.Cluster, tenant string, limits ...string) error {
	if err := c.Administer(append([]string{"tenant", "set", tenant}, limits...)...); err != nil {
		return err
	}
	for i := range c.Addresses() {
		c.KillNode(i)
		if err := c.StartNode(i); err != nil {
			return err
		}
	}
	return nil
}

// certificate issues a client's certificate and returns its directory.
func certificate(c *cluster.Cluster, name, tenant string) (dir string, err error) {
	return c.InCA("clients", name), c.Authority("cert", "issue", "--client", name, "--tenant", tenant)
}

// withClients is like withClusters, but also starts a client process for each cluster.
func (b *bench) withClients(sides [2]side, f func([]*cluster.Cluster, []*load.Client) error) error {
	return withClusters(sides, func(clusters []*cluster.Cluster) error {
		var clients []*load.Client
		for _, c := range clusters {
			client, err := c.Client(b.cpus, tenant+".log", 2, "disk")
			if err != nil {
				return err
			}
			defer client.Stop()
			clients = append(clients, client)
		}
		return f(clusters, clients)
	})
}

// blockAppends is the number of appends in one block of a latency comparison.
const blockAppends = 1000

// compareLatency returns the ratio of the first side's p50 to the second side's.
func (b *bench) compareLatency(ctx context.Context, sides [2]side, bytes int) (r stats.Ratio, err error) {
	err = b.withClients(sides, func(clusters []*cluster.Cluster, clients []*load.Client) error {
		v, err := b.turns(ctx, len(sides), func(i int) (float64, error) {
			took, err := clients[i].Closed(blockAppends, bytes)
			return stats.Median(took).Seconds() * 1e6, errors.Join(err, rest(clusters[i]))
		})
		if err == nil {
			r = stats.Compare(v[0], v[1])
		}
		return err
	})
	return r, err
}

// rest waits until a cluster has finished archiving, so that the work does not slow the other one.
func rest(c *cluster.Cluster) error { return c.Rest(30*time.Millisecond, 2*time.Millisecond) }

// latency has a target only for small records. The cost of sealing grows with the size.
func (b *bench) latency(ctx context.Context) error {
	for _, dir := range []string{b.tmpfs, b.disk} {
		for _, bytes := range b.sizes {
			r, err := b.compareLatency(ctx, b.sealedAndPlain(dir), bytes)
			if err != nil {
				return err
			}
			what := fmt.Sprintf("p50 of one append, sealed over plain, %d B, %s", bytes, load.Device(dir))
			note("%s: %.1f µs and %.1f µs", what, r.A, r.B)
			must := 0.0
			if bytes <= smallBytes {
				must = 1.05
			}
			b.rows.AtMost(what, r, must, 0)
		}
	}
	return nil
}

func connect(ctx context.Context, cfg btrlog.Config, credentials string) (*btrlog.Client, error) {
	cfg.Credentials.Dir = credentials
	cfg.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	return btrlog.Connect(ctx, cfg)
}

func create(ctx context.Context, c *btrlog.Client, name string, o btrlog.LogOptions) (*btrlog.Writer, error) {
	if _, err := c.Create(ctx, name, o); err != nil {
		return nil, err
	}
	return c.OpenWriter(ctx, name, btrlog.WriterOptions{})
}

func (b *bench) rate(ctx context.Context) error {
	for _, bytes := range b.sizes {
		err := withClusters(b.sealedAndPlain(b.tmpfs), func(clusters []*cluster.Cluster) error {
			var writers []*btrlog.Writer
			for _, c := range clusters {
				client, err := connect(ctx, btrlog.Config{StoreURL: c.StoreURL()}, c.Credentials)
				if err != nil {
					return err
				}
				defer client.Close()
				w, err := create(ctx, client, tenant+".log", btrlog.LogOptions{Window: 512})
				if err != nil {
					return err
				}
				writers = append(writers, w)
			}
			v, err := b.turns(ctx, len(writers), func(i int) (float64, error) {
				rate, err := pipeline(ctx, writers[i], bytes)
				return rate, errors.Join(err, rest(clusters[i]))
			})
			if err == nil {
				what := fmt.Sprintf("highest rate, sealed over plain, %d B", bytes)
				r := stats.Compare(v[0], v[1])
				note("%s: %.0f/s and %.0f/s", what, r.A, r.B)
				b.rows.AtLeast(what, r, 0.7, 0.85)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// pipeline keeps the writer's window full for one block, and returns the records per second. A
// block is a whole number of segments, so that each one includes the same amount of archiving.
func pipeline(ctx context.Context, w *btrlog.Writer, bytes int) (float64, error) {
	const segmentBytes, recordOverhead = 16 << 20, 8
	count := segmentBytes / (bytes + recordOverhead)
	if bytes >= 1024 {
		count *= 3
	}
	record, began := make([]byte, bytes), time.Now()
	var last btrlog.LSN
	for range count {
		var err error
		if last, err = w.Append(ctx, record); err != nil {
			return 0, err
		}
	}
	err := w.Sync(ctx, last)
	return float64(count) / time.Since(began).Seconds(), err
}

// older compares plain appends with those of an older build.
func (b *bench) older(ctx context.Context) error {
	if b.before == "" {
		return nil
	}
	now := b.sealedAndPlain(b.tmpfs)[1]
	old := now
	old.Binary, old.client = filepath.Join(b.before, "btrlog"), filepath.Join(b.before, "load")
	sides := [2]side{now, old}
	for _, bytes := range b.sizes {
		r, err := b.compareLatency(ctx, sides, bytes)
		if err != nil {
			return err
		}
		what := fmt.Sprintf("p50 of one plain append, now over before, %d B", bytes)
		note("%s: %.1f µs and %.1f µs", what, r.A, r.B)
		b.rows.AtMost(what, r, 0, 0)
	}
	return b.withClients(sides, func(clusters []*cluster.Cluster, clients []*load.Client) error {
		v, err := b.turns(ctx, len(sides), func(i int) (float64, error) {
			before := clusters[i].CPUTime()
			p, err := clients[i].Run(load.Plan{
				Rate: 50_000, Logs: 1, RecordBytes: smallBytes, Length: time.Second / 2,
			})
			if err != nil {
				return 0, err
			}
			nodes := float64((clusters[i].CPUTime() - before).Microseconds()) / float64(max(1, p.Completed))
			return p.ClientCPU + nodes, rest(clusters[i])
		})
		if err == nil {
			const what = "CPU time per plain append at 50,000/s, now over before"
			r := stats.Compare(v[0], v[1])
			note("%s: %.1f µs and %.1f µs", what, r.A, r.B)
			b.rows.AtMost(what, r, 0, 0)
		}
		return err
	})
}
