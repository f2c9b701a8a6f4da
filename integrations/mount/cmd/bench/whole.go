package main

import (
	"fmt"
	"time"

	"github.com/btrlog/btrlog/integrations/mount/internal/testbed"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

// duringCheckpoint keeps committing, and sorts the times by whether one of the mount's own
// checkpoints was running. Each of those stores 64 MiB.
func duringCheckpoint(r *run) {
	m := r.cluster().Mount("log", testbed.Mountpoint(r), "--checkpoints")
	var segments []func([]byte) error
	for i := range 4 {
		segments = append(segments, r.segment(m.Path(fmt.Sprint(i))))
	}
	times := map[bool][]time.Duration{}
	data := make([]byte, 8192)
	for block, before := 0, m.Status(); before.Checkpoints < 11; block++ {
		var some [20]time.Duration
		for i := range some {
			_, _ = random.Read(data) // It never fails.
			began := time.Now()
			check(r, segments[block%len(segments)](data))
			some[i] = time.Since(began)
		}
		after := m.Status()
		running := before.Stored.Running || after.Stored.Running
		if before.Checkpoints > 0 {
			times[running] = append(times[running], some[:]...)
		}
		before = after
	}
	for running, all := range times {
		fmt.Printf("checkpoint running: %v; %d commits, p50 %v, p99 %v\n",
			running, len(all), stats.At(all, 0.5), stats.At(all, 0.99))
	}
	r.atMost("p99 of fsync during a checkpoint over that without",
		float64(stats.At(times[true], 0.99))/float64(stats.At(times[false], 0.99)), 1.5)
}

// wholeDirectory compares pgbench on two servers. One has only its WAL on a mount. The tables are
// larger than the servers' buffers, and each block includes a checkpoint of the server.
func wholeDirectory(r *run) {
	c := r.cluster()
	var servers []*testbed.Postgres
	for i, create := range []func(testbed.T, *testbed.Mount, ...string) *testbed.Postgres{
		testbed.InitPostgres, testbed.InitWholePostgres,
	} {
		m := c.Mount(fmt.Sprint("log", i), testbed.Mountpoint(r), fmt.Sprint("--checkpoints=", i == 1))
		pg := create(r, m)
		m.Stop()
		c.Mount(fmt.Sprint("log", i), m.Dir, pg.ServerFlags()...)
		pg.AwaitReady()
		pg.Start("pgbench", "-iq", "-s", "16").Succeed()
		servers = append(servers, pg)
	}
	for _, clients := range []string{"1", "16"} {
		var rates [2][]float64
		for i := range 2 * rounds {
			checkpoint := servers[i%2].Start("psql", "-Xc", "checkpoint")
			rates[i%2] = append(rates[i%2], r.pgbench(servers[i%2], clients, "4"))
			checkpoint.Succeed()
		}
		fmt.Printf("pgbench, %s clients: WAL alone %.0f, whole directory %.0f\n", clients, rates[0], rates[1])
		r.rows.AtLeast("pgbench, whole directory over WAL alone, clients="+clients, stats.Compare(rates[1], rates[0]),
			0.7, 0)
	}
}
