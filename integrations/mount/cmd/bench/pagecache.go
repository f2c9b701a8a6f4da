package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/integrations/mount"
	"github.com/btrlog/btrlog/integrations/mount/internal/testbed"
	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/oldlevel"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

const (
	// The table is far larger than the server's buffers, so a scan reads it from the file system.
	copiedRows   = 500_000
	smallBuffers = "shared_buffers=16MB"
	// commitRounds is high because single runs of pgbench vary by a fifth.
	commitRounds = 12
)

var caches = []mount.PageCache{mount.CacheNothing, mount.CacheReads, mount.CacheWrites}

// place is where a server has its whole directory. The zero value is the local disk.
type place struct {
	cache mount.PageCache
	// isReleased selects the daemon of the last release, on the same nodes.
	isReleased bool
}

var localDisk place

func (p place) String() string {
	switch {
	case p == localDisk:
		return "local"
	case p.isReleased:
		return "released-" + string(p.cache)
	}
	return string(p.cache)
}

// servers has a PostgreSQL in each of its places. Their number must be prime.
type servers struct {
	places []place
	in     map[place]*testbed.Postgres
}

// startServers uses the local disk and each page cache, and the given ones with the last release.
func (r *run) startServers(released ...mount.PageCache) servers {
	s := servers{places: []place{localDisk}, in: map[place]*testbed.Postgres{}}
	for _, cache := range caches {
		s.places = append(s.places, place{cache: cache})
	}
	for _, cache := range released {
		s.places = append(s.places, place{cache: cache, isReleased: true})
	}

	c := r.cluster()
	s.in[localDisk] = testbed.StartLocalPostgres(r, *nodesDir, smallBuffers)
	for _, p := range s.places[1:] {
		m := r.mountAt(c, p, testbed.Mountpoint(r), "--checkpoints")
		s.in[p] = testbed.InitWholePostgres(r, m)
		m.Stop()
		r.mountAt(c, p, m.Dir, s.in[p].ServerFlags(smallBuffers)...)
		s.in[p].AwaitReady()
	}
	return s
}

func (r *run) mountAt(c *testbed.Cluster, p place, dir string, flags ...string) *testbed.Mount {
	c.Create(p.String())
	cmd := c.Command(append([]string{"mount", p.String(), dir, "--page-cache", string(p.cache)}, flags...)...)
	if p.isReleased {
		check(r, oldlevel.Set(context.Background(), c.Store, "", int(release.Oldest)))
		releases, err := build.Releases()
		check(r, err)
		_, cmd.Path, err = releases[len(releases)-1].Build()
		check(r, err)
		cmd.Args[0] = cmd.Path
	}
	return testbed.StartMount(r, dir, cmd)
}

// inTurns takes a measurement in each place, round after round. The order changes, because a mount
// leaves the nodes and the disk some work for the turn after its own.
func (s servers) inTurns(what string, rounds int, measure func(*testbed.Postgres) float64) map[place][]float64 {
	results := map[place][]float64{}
	for round := range rounds {
		for turn := range s.places {
			// The number of places is prime, so each stride visits all, with other neighbours.
			stride := 1 + round%(len(s.places)-1)
			p := s.places[turn*stride%len(s.places)]
			results[p] = append(results[p], measure(s.in[p]))
		}
	}
	for _, p := range s.places {
		fmt.Printf("%s, %s: median %.3f\n", what, p, stats.Median(results[p]))
	}
	return results
}

func psql(pg *testbed.Postgres, statements ...string) string {
	args := []string{"-Xq", "-v", "ON_ERROR_STOP=1"}
	for _, sql := range statements {
		args = append(args, "-c", sql)
	}
	return pg.Start("psql", args...).Succeed()
}

// secondsOfScans times three scans, and not the statements that come before each.
func (r *run) secondsOfScans(pg *testbed.Postgres, before ...string) (seconds float64) {
	timed := slices.Concat(before, []string{`\timing on`, "SELECT count(*) FROM t", `\timing off`})
	for _, report := range strings.Split(psql(pg, slices.Repeat(timed, 3)...), "Time: ")[1:] {
		var milliseconds float64
		_, err := fmt.Sscan(report, &milliseconds)
		check(r, err)
		seconds += milliseconds / 1000
	}
	return seconds
}

// pageCache compares the kinds of page cache with the local disk.
func pageCache(r *run) {
	s := r.startServers(mount.CacheReads)
	load := fmt.Sprintf(`COPY t FROM PROGRAM 'seq -f "%%.0f,%s" %d' (FORMAT csv)`, strings.Repeat("x", 200), copiedRows)
	copies := s.inTurns("seconds for COPY and a checkpoint", rounds, func(pg *testbed.Postgres) float64 {
		psql(pg, "DROP TABLE IF EXISTS t", "CREATE TABLE t(id int, body text)", "CHECKPOINT")
		began := time.Now()
		psql(pg, load, "CHECKPOINT")
		return time.Since(began).Seconds()
	})

	for _, pg := range s.in {
		psql(pg, "VACUUM FREEZE t", "CHECKPOINT", "SELECT count(*) FROM t")
	}
	scans := s.inTurns("seconds for three warm scans", 2*rounds, func(pg *testbed.Postgres) float64 {
		return r.secondsOfScans(pg)
	})
	// The checkpoint takes the change to the table's file.
	change := []string{"UPDATE t SET id = id + 1 WHERE ctid = (SELECT ctid FROM t LIMIT 1)", "CHECKPOINT"}
	changedScans := s.inTurns("the same, each after a change", 2*rounds, func(pg *testbed.Postgres) float64 {
		return r.secondsOfScans(pg, change...)
	})

	for _, cache := range caches {
		report := func(what string, results map[place][]float64, target float64) {
			ratio := stats.Compare(results[place{cache: cache}], results[localDisk])
			r.rows.AtMost(what+" over the local disk, page cache "+string(cache), ratio, target, 0)
		}
		type targets = map[mount.PageCache]float64
		report("COPY and a checkpoint", copies, targets{mount.CacheWrites: 3}[cache])
		report("warm scans", scans, targets{mount.CacheReads: 1.3, mount.CacheWrites: 1.3}[cache])
		report("scans after a change", changedScans, targets{mount.CacheReads: 1.5, mount.CacheWrites: 1.5}[cache])
	}
}

// cachedCommits has servers of its own, which have no bulk load to digest.
func cachedCommits(r *run) {
	s := r.startServers(caches...)
	for _, pg := range s.in {
		pg.Start("pgbench", "-iq", "-s", "8").Succeed()
		psql(pg, "CHECKPOINT")
	}
	for _, clients := range []string{"1", "8"} {
		rates := s.inTurns("pgbench, clients="+clients, commitRounds, func(pg *testbed.Postgres) float64 {
			return r.pgbench(pg, clients, "2")
		})
		for _, cache := range caches {
			what := fmt.Sprintf("pgbench over the last release, page cache %s, clients=%s", cache, clients)
			ratio := stats.Compare(rates[place{cache: cache}], rates[place{cache: cache, isReleased: true}])
			r.rows.AtLeast(what, ratio, 0.85, 0)
		}
	}
}
