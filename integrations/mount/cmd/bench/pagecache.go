package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/btrlog/btrlog/integrations/mount"
	"github.com/btrlog/btrlog/integrations/mount/internal/testbed"
	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/stats"
)

const (
	// localDisk stands beside the kinds of page cache for a server without a mount.
	localDisk mount.PageCache = "local"
	// lastRelease stands there for that release's daemon, on the same nodes.
	lastRelease mount.PageCache = "release"
	// The table is far larger than the server's buffers, so a scan reads it from the file system.
	copiedRows   = 500_000
	smallBuffers = "shared_buffers=16MB"
)

var (
	caches = []mount.PageCache{mount.CacheNothing, mount.CacheReads, mount.CacheWrites}
	places = append([]mount.PageCache{localDisk, lastRelease}, caches...)
)

// servers has a PostgreSQL with its whole directory in each of the places.
type servers map[mount.PageCache]*testbed.Postgres

func (r *run) startServers() servers {
	c := r.cluster()
	all := servers{localDisk: testbed.StartLocalPostgres(r, *nodesDir, smallBuffers)}
	for _, cache := range places[1:] {
		m := r.mountWith(c, cache, testbed.Mountpoint(r), "--checkpoints")
		all[cache] = testbed.InitWholePostgres(r, m)
		m.Stop()
		r.mountWith(c, cache, m.Dir, all[cache].ServerFlags(smallBuffers)...)
		all[cache].AwaitReady()
	}
	return all
}

func (r *run) mountWith(c *testbed.Cluster, cache mount.PageCache, dir string, flags ...string) *testbed.Mount {
	if cache != lastRelease {
		return c.Mount(string(cache), dir, append(flags, "--page-cache="+string(cache))...)
	}

	releases, err := build.Releases()
	check(r, err)
	_, program, err := releases[len(releases)-1].Build()
	check(r, err)
	cmd := c.Command(append([]string{"mount", string(cache), dir}, flags...)...)
	cmd.Path = program
	cmd.Args[0] = program
	return testbed.StartMount(r, dir, cmd)
}

// inTurns takes a measurement in each place, round after round. The order changes, because a mount
// leaves the nodes and the disk some work for the turn after its own.
func (s servers) inTurns(what string, measure func(*testbed.Postgres) float64) map[mount.PageCache][]float64 {
	results := map[mount.PageCache][]float64{}
	for round := range rounds {
		for turn := range places {
			// The number of places is prime, so each stride visits all, with other neighbours.
			stride := 1 + round%(len(places)-1)
			place := places[turn*stride%len(places)]
			results[place] = append(results[place], measure(s[place]))
		}
	}
	for _, place := range places {
		fmt.Printf("%s, %s: median %.3f\n", what, place, stats.Median(results[place]))
	}
	return results
}

func secondsOf(pg *testbed.Postgres, statements ...string) float64 {
	args := []string{"-Xq", "-v", "ON_ERROR_STOP=1"}
	for _, sql := range statements {
		args = append(args, "-c", sql)
	}
	began := time.Now()
	pg.Start("psql", args...).Succeed()
	return time.Since(began).Seconds()
}

// pageCache compares the kinds of page cache with the local disk.
func pageCache(r *run) {
	s := r.startServers()
	load := fmt.Sprintf(`COPY t FROM PROGRAM 'seq -f "%%.0f,%s" %d' (FORMAT csv)`, strings.Repeat("x", 200), copiedRows)
	copies := s.inTurns("seconds for COPY and a checkpoint", func(pg *testbed.Postgres) float64 {
		secondsOf(pg, "DROP TABLE IF EXISTS t", "CREATE TABLE t(id int, body text)", "CHECKPOINT")
		return secondsOf(pg, load, "CHECKPOINT")
	})

	const scan = "SELECT count(*) FROM t"
	for _, pg := range s {
		secondsOf(pg, "VACUUM FREEZE t", "CHECKPOINT", scan)
	}
	scans := s.inTurns("seconds for three warm scans", func(pg *testbed.Postgres) float64 {
		return secondsOf(pg, scan, scan, scan)
	})

	copyTargets := map[mount.PageCache]float64{mount.CacheWrites: 3}
	scanTargets := map[mount.PageCache]float64{mount.CacheReads: 1.3, mount.CacheWrites: 1.3}
	for _, cache := range caches {
		over := " over the local disk, page cache " + string(cache)
		copying := stats.Compare(copies[cache], copies[localDisk])
		r.rows.AtMost("COPY and a checkpoint"+over, copying, copyTargets[cache], 0)
		r.rows.AtMost("warm scans"+over, stats.Compare(scans[cache], scans[localDisk]), scanTargets[cache], 0)
	}
}

// cachedCommits has servers of its own, which have no bulk load to digest.
func cachedCommits(r *run) {
	s := r.startServers()
	for _, pg := range s {
		pg.Start("pgbench", "-iq", "-s", "8").Succeed()
		secondsOf(pg, "CHECKPOINT")
	}
	for _, clients := range []string{"1", "8"} {
		rates := s.inTurns("pgbench, clients="+clients, func(pg *testbed.Postgres) float64 {
			return r.pgbench(pg, clients, "3")
		})
		for _, cache := range caches {
			what := fmt.Sprintf("pgbench, page cache %s over the last release, clients=%s", cache, clients)
			r.rows.AtLeast(what, stats.Compare(rates[cache], rates[lastRelease]), 0.95, 0)
		}
	}
}
