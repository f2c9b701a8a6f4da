// Package databases reproduces figure 9 of the BtrLog paper: the throughput of a database,
// depending on where its log is stored. Run it with "make bench WHAT=databases". It needs root.
//
// The workloads are pgbench on PostgreSQL, and YCSB-A on Pebble. There is one database for each log
// location being compared. Each database keeps its other files on the local disk. All databases of
// a workload stay open and take turns in short blocks. Clients run in a closed loop, and no process
// is pinned to a CPU.
package databases

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/bench/figure"
	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/bench/network"
	"github.com/btrlog/btrlog/lab/rig/result"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

type options struct {
	binary, disk, tmpfs, cache string
	figures                    figure.Dir
	blocks                     int
	json                       bool
	places                     *regexp.Regexp // nil means all
}

// block runs a database's workload for a moment, and returns its rate per second.
type block func(ctx context.Context, clients int) (float64, error)

type workload struct {
	name, title, unit string
	// open prepares a database with its log in the given place. It returns a nil block if the
	// database cannot use the place.
	open func(context.Context, *testbed, place) (block, error)
}

var workloads = []workload{
	{"pgbench", "pgbench on PostgreSQL", "transactions/s", openPostgres},
	{paperWorkload, "YCSB-A on Pebble", "operations/s", openPebble},
}

var clientCounts = []int{1, 4, 16}

// Main runs the subcommand.
func Main(args []string) error {
	var o options
	f := flag.NewFlagSet("databases", flag.ExitOnError)
	cluster.Flag(f, &o.binary)
	f.StringVar(&o.disk, "disk", os.TempDir(), "directory on the disk that is measured; every user must reach it")
	f.StringVar(&o.tmpfs, "tmpfs", "/dev/shm", "directory on a tmpfs; the run needs 6 GB there")
	f.StringVar(&o.cache, "cache", load.InCheckout(".cache/peers"), "directory for downloads")
	f.StringVar((*string)(&o.figures), "figures", load.InCheckout(".cache/figures"), "directory for the figures")
	f.IntVar(&o.blocks, "blocks", 7, "blocks for each place and number of clients")
	f.BoolVar(&o.json, "json", false, "print the results as JSON")
	only := f.String("only", "", "run one workload: pgbench or ycsb")
	f.Func("places", "compare only the places whose names match this regular expression with the local disk",
		func(pattern string) (err error) {
			o.places, err = regexp.Compile(pattern)
			return err
		})
	mtu := network.Flag(f)
	if err := f.Parse(args); err != nil {
		return err
	}
	chosen := workloads
	if *only != "" {
		chosen = slices.DeleteFunc(chosen, func(w workload) bool { return w.name != *only })
	}
	if len(chosen) == 0 || o.blocks < 1 {
		return errors.New("-only must be pgbench or ycsb, and -blocks must be at least 1")
	}
	if err := network.Enter(*mtu); err != nil {
		return err
	}
	if err := cluster.Build(&o.binary); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := os.MkdirAll(string(o.figures), 0o755); err != nil {
		return err
	}
	all := result.Result{Tables: map[string]string{}}
	for _, w := range chosen {
		r, err := o.measure(ctx, w)
		if err == nil {
			err = o.publish(w, r, &all)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", w.name, err)
		}
	}
	return all.Save()
}

type report struct {
	load.Machine
	Workload string   `json:"workload"`
	Clients  []int    `json:"clients"`
	Rows     []*row   `json:"rows"` // the first is the local disk
	Notes    []string `json:"notes"`
}

type row struct {
	Place string      `json:"place"`
	Rates [][]float64 `json:"rates"` // by number of clients, then by block

	run block
}

func (o *options) measure(ctx context.Context, w workload) (_ *report, err error) {
	r := &report{Machine: load.Here(o.disk), Workload: w.name, Clients: clientCounts}
	t := &testbed{options: o}
	defer func() { err = errors.Join(err, t.close()) }()
	if err := t.start(); err != nil {
		return nil, err
	}
	for _, p := range places {
		if o.places != nil && p.way != localDisk && !o.places.MatchString(p.name) {
			continue
		}
		run, err := w.open(ctx, t, p)
		if err == nil && run != nil {
			fmt.Fprintf(os.Stderr, "%s: %s is ready\n", w.name, p.name)
			r.Rows = append(r.Rows, &row{Place: p.name, Rates: make([][]float64, len(clientCounts)), run: run})
			_, err = run(ctx, slices.Max(clientCounts)) // to warm up
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", p.name, err)
		}
	}
	syscall.Sync() // Otherwise the kernel would write the initial data during the first blocks.
	for b := range o.blocks {
		fmt.Fprintf(os.Stderr, "%s: block %d of %d\n", w.name, b+1, o.blocks)
		for c, clients := range clientCounts {
			for i := range r.Rows {
				row := r.Rows[(i+b)%len(r.Rows)]
				rate, err := row.run(ctx, clients)
				if err = errors.Join(err, ctx.Err()); err != nil {
					return nil, fmt.Errorf("%s: %w", row.Place, err)
				}
				row.Rates[c] = append(row.Rates[c], rate)
			}
		}
	}
	r.Notes = t.notes
	return r, nil
}

// publish prints a workload's report, draws it, and adds it to all.
func (o *options) publish(w workload, r *report, all *result.Result) error {
	rates := r.table(w)
	all.Tables[w.name] = rates.Markdown()
	text := rates.String()
	if w.name == paperWorkload {
		claims := r.claims(&all.Rows)
		all.Tables["ebs"] = claims.Markdown()
		text += "\n" + claims.String()
	}

	if !o.json {
		fmt.Printf("%s; %d blocks.\n\n%s\n%s\n", r.Machine, o.blocks, text, strings.Join(r.Notes, "\n"))
	} else if err := json.NewEncoder(os.Stdout).Encode(r); err != nil {
		return err
	}

	lines := make([]figure.Line, len(r.Rows))
	for i, row := range r.Rows {
		lines[i].Name = row.Place
		for c, clients := range r.Clients {
			lines[i].Add(float64(clients), stats.Median(row.Rates[c]))
		}
	}
	return o.figures.DrawLog(w.name, w.title+", by where the log is", "clients", w.unit, lines...)
}

// table gives the rate with the log on the local disk, and the other rates relative to it.
func (r *report) table(w workload) *stats.Table {
	t := stats.NewTable("log" + r.clientColumns())
	for i, row := range r.Rows {
		cells := row.Place
		switch i {
		case 0:
			cells += ", " + w.unit
		case 1:
			cells += ", relative to the local disk"
		}
		for c := range r.Clients {
			if v := stats.Compare(row.Rates[c], r.Rows[0].Rates[c]); i == 0 {
				cells += fmt.Sprintf("\t%.0f", v.A)
			} else {
				cells += "\t" + v.String()
			}
		}
		t.Add("%s", cells)
	}
	return t
}
