// Command sqlite compares the commits of the SQLite extension with lone appends by the Go client,
// which no adapter can beat. "make bench WHAT=sqlite" builds its programs and runs it.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/lab/rig/process"
	"github.com/btrlog/btrlog/lab/rig/result"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

// A block is counted for blockLength, after warmUp.
const (
	warmUp      = time.Second
	blockLength = 3 * time.Second
)

func main() {
	disk := flag.String("disk", "/var/tmp", "`directory` for the databases, the nodes and the object store")
	blocks := flag.Int("blocks", 21, "blocks of commits, and as many of appends")
	flag.Parse()
	if *blocks < 1 {
		fmt.Fprintln(os.Stderr, "sqlite: -blocks must be positive")
		os.Exit(2)
	}
	err := run(*disk, *blocks)
	build.Cleanup()
	if err != nil {
		fmt.Fprintln(os.Stderr, "sqlite:", err)
		os.Exit(1)
	}
}

func run(disk string, blocks int) (err error) {
	var nodes process.Group
	if nodes.Program, err = build.Program(build.Full); err != nil {
		return err
	}
	if nodes.Dir, err = os.MkdirTemp(disk, "btrlog-sqlite-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(nodes.Dir)) }()
	defer nodes.Close()
	if err := nodes.Start(context.Background(), 3); err != nil {
		return err
	}

	var commits, appends []float64
	for block := range blocks {
		committed, err := commitAlone(&nodes, fmt.Sprint("commits", block))
		if err != nil {
			return err
		}
		appended, err := appendAlone(&nodes, fmt.Sprint("appends", block))
		if err != nil {
			return err
		}
		commits = append(commits, committed)
		appends = append(appends, appended)
	}
	var rows stats.Rows
	r := stats.Compare(commits, appends)
	rows.AtLeast(fmt.Sprintf("commits over lone appends: %.0f and %.0f a second", r.A, r.B), r, 0.85, 0.95)
	fmt.Print(rows.Table())
	return errors.Join(result.Result{Rows: rows}.Save(), rows.Missed())
}
