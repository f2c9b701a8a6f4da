// Command bench measures a synced write on 'btrlog mount', and exits with code 1 if it misses a
// target. It needs root and FUSE. 'make bench WHAT=mount' runs it at an MTU of 1,500.
package main

import (
	"flag"
	"fmt"
	"os"

	"github.com/btrlog/btrlog/integrations/mount/internal/testbed"
	"github.com/btrlog/btrlog/lab/rig/result"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

var (
	nodesDir = flag.String("nodes-dir", "/var/tmp", "`directory` for the nodes and the object store")
	samples  = flag.Int("samples", 10_000, "samples for each size and path")
)

var check = testbed.Check

// run is one run of the benchmark. It implements testbed.T.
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
	var r run
	fsync(&r)
	r.cleanUp()
	testbed.Cleanup()
	fmt.Printf("\n%s", r.rows.Table())
	check(&r, result.Result{Rows: r.rows}.Save())
	if err := r.rows.Missed(); err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
}
