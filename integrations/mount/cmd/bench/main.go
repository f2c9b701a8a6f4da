// Command bench measures 'btrlog mount' against its targets, and exits with code 1 if it misses
// one. It needs root, FUSE and PostgreSQL. 'make bench WHAT=mount' runs it at an MTU of 1,500.
package main

import (
	"flag"
	"fmt"
	"os"
	"strings"

	"github.com/btrlog/btrlog/integrations/mount/internal/testbed"
	"github.com/btrlog/btrlog/lab/rig/result"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

var (
	only = flag.String("only", "fsync,bytes,restart,replay,large,cold,files,checkpoint,whole,cache,pgbench",
		"parts to run")
	nodesDir = flag.String("nodes-dir", "/var/tmp", "`directory` for the nodes and the object store")
	samples  = flag.Int("samples", 10_000, "fsync: samples for each size and path")
	maxWAL   = flag.String("max-wal-size", "64MB", "bytes: PostgreSQL's max_wal_size; its default of 1GB takes long")
)

var check = testbed.Check

// run is one part of the benchmark. It implements testbed.T.
type run struct {
	cleanups []func()
	failed   bool
	rows     stats.Rows
}

func (r *run) Helper()          {}
func (r *run) Cleanup(f func()) { r.cleanups = append(r.cleanups, f) }
func (r *run) Failed() bool     { return r.failed }

func (r *run) Logf(format string, args ...any) { fmt.Fprintf(os.Stderr, format+"\n", args...) }

func (r *run) Fatalf(format string, args ...any) {
	r.failed = true
	r.Logf(format, args...)
	r.cleanUp()
	testbed.Cleanup()
	os.Exit(2)
}

func (r *run) cleanUp() {
	for len(r.cleanups) > 0 {
		last := r.cleanups[len(r.cleanups)-1]
		r.cleanups = r.cleanups[:len(r.cleanups)-1]
		last()
	}
}

func (r *run) cluster() *testbed.Cluster {
	dir, err := os.MkdirTemp(*nodesDir, "btrlog-mount-bench-")
	check(r, err)
	r.Cleanup(func() { check(r, os.RemoveAll(dir)) })
	return testbed.NewCluster(r, dir)
}

func (r *run) atMost(what string, value, target float64) {
	r.rows.AtMost(what, stats.Ratio{Ratio: value}, target, 0)
}

func main() {
	if dir := os.Getenv(envEmpty); dir != "" {
		serveEmpty(dir)
	}
	flag.Parse()
	parts := map[string]func(*run){
		"fsync": fsync, "bytes": walBytes, "restart": restart, "replay": replay,
		"large": large, "cold": coldRead, "files": manyFiles, "checkpoint": duringCheckpoint, "whole": wholeDirectory,
		"cache": pageCache, "pgbench": cachedCommits,
	}
	var r run
	for name := range strings.SplitSeq(*only, ",") {
		if parts[name] == nil {
			r.Fatalf("-only: there is no part %q", name)
		}
		parts[name](&r)
		r.cleanUp()
		fmt.Println("finished", name)
	}
	testbed.Cleanup()
	fmt.Printf("\n%s", r.rows.Table())
	check(&r, result.Result{Rows: r.rows}.Save())
	if err := r.rows.Missed(); err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
}
