// Command compare measures each language against the Go client, and YCSB-A with a log for each
// worker. "make bench WHAT=bindings" builds its programs and runs it.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/lab/rig/process"
	"github.com/btrlog/btrlog/lab/rig/result"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

var (
	tmpfs  = flag.String("tmpfs", "/dev/shm", "`directory` for the nodes that the languages use")
	disk   = flag.String("disk", "/var/tmp", "`directory` for the nodes that YCSB-A uses")
	blocks = flag.Int("blocks", 21, "interleaved blocks for each language")
	only   = flag.String("only", "", "measure one `part`: blocking, pipelined or ycsb")
)

const warmUp = 10 // blocks, for Java's compiler

func main() {
	flag.Parse()
	if !wanted("blocking") && !wanted("pipelined") && !wanted("ycsb") {
		fmt.Fprintln(os.Stderr, "compare: -only takes blocking, pipelined or ycsb")
		os.Exit(2)
	}
	var rows stats.Rows
	err := withNodes(*tmpfs, &rows, languages)
	if err == nil && wanted("ycsb") {
		err = withNodes(*disk, &rows, ycsb)
	}
	build.Cleanup()
	fmt.Print(rows.Table())
	if err == nil {
		err = result.Result{Rows: rows}.Save()
	}
	if err = errors.Join(err, rows.Missed()); err != nil {
		fmt.Fprintln(os.Stderr, "compare:", err)
		os.Exit(1)
	}
}

func wanted(part string) bool { return *only == "" || *only == part }

func withNodes(parent string, rows *stats.Rows, measure func(*process.Group, *stats.Rows) error) (err error) {
	var g process.Group
	if g.Program, err = build.Program(build.Small); err != nil {
		return err
	}
	if g.Dir, err = os.MkdirTemp(parent, "btrlog-bindings"); err != nil {
		return err
	}
	if err = g.Start(context.Background(), 3); err == nil {
		err = measure(&g, rows)
	}
	g.Close()
	return errors.Join(err, os.RemoveAll(g.Dir))
}

func languages(g *process.Group, rows *stats.Rows) (err error) {
	ctx := context.Background()
	client, err := btrlog.Connect(ctx, btrlog.Config{Nodes: g.Addresses()})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, client.Close()) }()
	if _, err = client.Create(ctx, "go", btrlog.LogOptions{}); err != nil {
		return err
	}
	w, err := client.OpenWriter(ctx, "go", btrlog.WriterOptions{})
	if err != nil {
		return err
	}
	if wanted("blocking") {
		err = blocking(g, w, rows)
	}
	if err == nil && wanted("pipelined") {
		err = pipelined(g, w, rows)
	}
	return err
}

func blocking(g *process.Group, w *btrlog.Writer, rows *stats.Rows) error {
	for _, l := range []struct {
		name      string
		must, aim float64
	}{{"c", 1.2, 1.05}, {"rust", 1.2, 1.05}, {"python", 1.5, 1.2}, {"java", 1.5, 1.2}} {
		other, own, err := interleave(g, w, l.name, 2000, 1)
		if err != nil {
			return err
		}
		r := stats.Compare(other, own)
		rows.AtMost(fmt.Sprintf("append and sync, %s over Go: %.0f and %.0f µs", l.name, r.A/1e3, r.B/1e3), r, l.must,
			l.aim)
	}
	return nil
}

func pipelined(g *process.Group, w *btrlog.Writer, rows *stats.Rows) error {
	const appends = 50_000
	for _, setup := range [][]string{nil, {"block-signals"}} {
		other, own, err := interleave(g, w, "c", 1, appends, setup...)
		if err != nil {
			return err
		}
		r := stats.Compare(own, other)
		rows.AtLeast(fmt.Sprintf("pipelined appends, %s over Go: %.0f and %.0f a second",
			strings.Join(append([]string{"c"}, setup...), " after "), appends*1e9/r.B, appends*1e9/r.A), r, 0.6, 0.9)
	}
	return nil
}

// interleave returns each block's median time for some appends and one sync.
func interleave(
	g *process.Group, w *btrlog.Writer, language string, rounds, appends int, setup ...string,
) (other, own []float64, _ error) {
	fmt.Println("measuring", language)
	d, err := rig.Start(language)
	if err != nil {
		return nil, nil, err
	}
	defer d.Kill()
	if err := openLog(g, d, fmt.Sprint(language, d.Pid), setup...); err != nil {
		return nil, nil, err
	}
	for range warmUp + *blocks {
		text, err1 := d.Do(fmt.Sprint("time ", rounds, appends))
		times, err2 := timeGo(w, rounds, appends)
		if err := errors.Join(err1, err2); err != nil {
			return nil, nil, err
		}
		other = append(other, float64(stats.Median(rig.Numbers(text))))
		own = append(own, float64(stats.Median(times)))
	}
	return other[warmUp:], own[warmUp:], nil
}

// openLog gives a driver a writer on a new log, after some other commands.
func openLog(g *process.Group, d rig.Driver, log string, setup ...string) error {
	for _, command := range append(setup, "connect nodes "+g.Nodes[0].Address, "create "+log, "writer "+log) {
		if _, err := d.Do(command); err != nil {
			return err
		}
	}
	return nil
}

func timeGo(w *btrlog.Writer, rounds, appends int) (times []time.Duration, err error) {
	ctx := context.Background()
	record := make([]byte, 128)
	for i := range record {
		record[i] = byte(i)
	}
	for ; rounds > 0 && err == nil; rounds-- {
		began := time.Now()
		lsn := btrlog.LSN(0)
		for i := 0; i < appends && err == nil; i++ {
			lsn, err = w.Append(ctx, record)
		}
		err = errors.Join(err, w.Sync(ctx, lsn))
		times = append(times, time.Since(began))
	}
	return times, err
}

// inTurn runs a program with each list of arguments. Of the printed numbers, the first belongs to
// one side of the ratio, the second to the other, and so on.
func inTurn(program string, runs ...[]string) (stats.Ratio, error) {
	fmt.Println("measuring", program, runs[0][0])
	var sides [2][]float64
	for _, args := range runs {
		out, err := rig.Command(program, args...).CombinedOutput()
		if err != nil {
			return stats.Ratio{}, fmt.Errorf("%s: %w: %s", program, err, out)
		}
		for _, n := range rig.Numbers(string(out)) {
			side := &sides[len(sides[0])-len(sides[1])]
			*side = append(*side, float64(n))
		}
	}
	return stats.Compare(sides[0], sides[1]), nil
}

func ycsb(g *process.Group, rows *stats.Rows) error {
	nodes := strings.Join(g.Addresses(), ",")
	for workers := 1; workers <= 64; workers *= 4 {
		logs := []string{fmt.Sprint(workers), "2", "btrlog", nodes}
		files := []string{fmt.Sprint(workers), "2", "files", g.Dir}
		r, err := inTurn("ycsb", logs, files, logs, files, logs, files)
		if err != nil {
			return err
		}
		rows.Printed(fmt.Sprintf("YCSB-A, %d workers, over local files: %.0f and %.0f a second", workers, r.A, r.B),
			r.Ratio)
	}
	return nil
}
