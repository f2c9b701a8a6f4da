// Command bench checks the targets of groups and exports. "make bench WHAT=streams" runs it.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/lab/rig/process"
	"github.com/btrlog/btrlog/lab/rig/result"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

var (
	rounds    = flag.Int("rounds", 3, "of each export; the order gets twice as many, and one more")
	roundTime = flag.Duration("round-time", time.Second, "of one measurement of the writers' rate")
	shortMB   = flag.Int("mb", 150, "size of the short log to export; the long one has ten times as much")
)

type bench struct {
	process.Group
	ctx    context.Context
	client *btrlog.Client
	rows   stats.Rows
}

// check ends the benchmark. A panic still runs the deferred cleanup.
func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func main() {
	dir := flag.String("dir", "/var/tmp", "`directory` for the nodes, the store and the exports")
	only := flag.String("only", "order,export", "`parts` to run")
	flag.Parse()
	if err := run(*dir, *only); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func run(dir, only string) (err error) {
	if *rounds < 1 || *roundTime <= 0 || *shortMB < 1 {
		return errors.New("-rounds, -round-time and -mb must be positive")
	}
	b := &bench{ctx: context.Background()}
	defer build.Cleanup()
	b.Program = must(build.Program(build.NoClouds))
	b.Dir = must(os.MkdirTemp(dir, "btrlog-streams"))
	defer func() { err = errors.Join(err, os.RemoveAll(b.Dir)) }()
	defer b.Close()
	check(b.Start(b.ctx, 3))
	b.client = must(btrlog.Connect(b.ctx, btrlog.Config{StoreURL: b.StoreURL()}))
	if strings.Contains(only, "order") {
		b.order()
	}
	if strings.Contains(only, "export") {
		b.export()
	}
	fmt.Print(b.rows.Table())
	check(result.Result{Rows: b.rows}.Save())
	return errors.Join(b.client.Close(), b.rows.Missed())
}

func (b *bench) command(line string) *exec.Cmd {
	cmd := exec.Command(b.Program, strings.Fields(line)...)
	cmd.Dir = b.Dir
	cmd.Env = process.Environ("BTRLOG_STORE=" + b.StoreURL())
	return cmd
}

func (b *bench) newLog(name string) *btrlog.Writer {
	must(b.client.Create(b.ctx, name, btrlog.LogOptions{}))
	return must(b.client.OpenWriter(b.ctx, name, btrlog.WriterOptions{}))
}

// inTurn compares two measurements, after one round that does not count.
func inTurn(first, second func() float64) stats.Ratio {
	var a, b []float64
	for range 2 * (*rounds + 1) {
		a, b = append(a, first()), append(b, second())
	}
	return stats.Compare(a[1:], b[1:])
}
