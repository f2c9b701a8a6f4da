// Package raft compares raftlst, raft-wal and raft-boltdb in one run. It times the calls that
// hashicorp/raft makes. All three stores make each write durable before the call returns.
//
// The stores take turns. In each round, each store runs a block of calls, and the block's median
// time is recorded. The table shows the median over all rounds. In each round, each store's time is
// also divided by raftlst's. The table shows the median and quartiles of these ratios. On a busy
// machine, these ratios vary less than the times.
//
// The "floor" column is the device's smallest durable write: 4 KiB with O_DIRECT and O_DSYNC, into
// a zero-filled file.
package raft

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"
	"unsafe"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	wal "github.com/hashicorp/raft-wal"

	raftlst "github.com/btrlog/btrlog/integrations/raft"
	"github.com/btrlog/btrlog/integrations/raft/storetest"
	"github.com/btrlog/btrlog/lab/rig/result"
	"github.com/btrlog/btrlog/lab/rig/stats"
	"github.com/btrlog/btrlog/lst/vfs"
)

// Main runs the subcommand.
func Main(args []string) error {
	f := flag.NewFlagSet("raft", flag.ExitOnError)
	dir := f.String("dir", "", "directory on the device to measure (default: the temporary directory)")
	rounds := f.Int("rounds", 15, "number of measurement rounds for each row")
	if err := f.Parse(args); err != nil {
		return err
	}
	return run(*dir, *rounds)
}

// peer is a store under test.
type peer struct {
	name  string
	open  storetest.Open
	store storetest.Store
	next  uint64 // index of the next entry
}

func run(parent string, rounds int) error {
	dir, err := os.MkdirTemp(parent, "raftbench")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	peers := []*peer{
		{name: "raftlst", open: func(dir string) (storetest.Store, error) {
			return raftlst.Open(dir, raftlst.Options{Create: true})
		}},
		{name: "raft-wal", open: func(dir string) (storetest.Store, error) {
			return wal.Open(dir)
		}},
		{name: "raft-boltdb", open: func(dir string) (storetest.Store, error) {
			return raftboltdb.NewBoltStore(filepath.Join(dir, "raft.db"))
		}},
	}
	for _, p := range peers {
		home := filepath.Join(dir, p.name)
		if err := os.Mkdir(home, 0o700); err != nil {
			return err
		}
		if p.store, err = p.open(home); err != nil {
			return err
		}
		defer func() { _ = p.store.Close() }()
		p.next = 1
		for range 20 { // entries for the read benchmark
			if err := p.append(1000, 128); err != nil {
				return err
			}
		}
	}
	floor, err := newFloor(filepath.Join(dir, "floor"))
	if err != nil {
		return err
	}
	out := stats.NewTable("call\tfloor\traftlst\traft-wal\tto raftlst\traft-boltdb\tto raftlst")
	var rows stats.Rows
	for _, c := range calls {
		if err := c.measure(out, &rows, peers, floor, rounds); err != nil {
			return fmt.Errorf("%s: %w", c.name, err)
		}
	}
	fmt.Print(out)
	return errors.Join(floor.file.Close(), result.Result{Rows: rows}.Save())
}

// append stores n entries with size bytes of data.
func (p *peer) append(n, size int) error {
	logs := make([]*raft.Log, n)
	for i := range logs {
		logs[i] = &raft.Log{Index: p.next, Term: 1, Data: make([]byte, size), AppendedAt: time.Now()}
		p.next++
	}
	return p.store.StoreLogs(logs)
}

// call is a row of the table.
type call struct {
	name   string
	block  int               // calls in a block
	before func(*peer) error // runs before each call and is not measured; may be nil
	do     func(*peer) error // measured
}

func appends(n, size int) func(*peer) error { return func(p *peer) error { return p.append(n, size) } }

var calls = []call{
	{"append 1 x 128 B", 40, nil, appends(1, 128)},
	{"append 1 x 1 KiB", 40, nil, appends(1, 1024)},
	{"append 64 x 128 B", 20, nil, appends(64, 128)},
	{"append 64 x 1 KiB", 20, nil, appends(64, 1024)},
	{"read an entry", 2000, nil, func(p *peer) error {
		var l raft.Log
		return p.store.GetLog(p.next-1-rand.Uint64N(15_000), &l)
	}},
	{"remove the last 64", 10, appends(64, 128), func(p *peer) error {
		p.next -= 64
		return p.store.DeleteRange(p.next, p.next+63)
	}},
	{"remove the first 64", 10, appends(64, 128), func(p *peer) error {
		first, err := p.store.FirstIndex()
		if err != nil {
			return err
		}
		return p.store.DeleteRange(first, first+63)
	}},
	{"store a vote", 20, nil, func(p *peer) error { return p.store.SetUint64([]byte("CurrentTerm"), p.next) }},
}

func (c *call) measure(out *stats.Table, rows *stats.Rows, peers []*peer, floor *floor, rounds int) error {
	times := make([][]time.Duration, len(peers))
	ratios := make([][]float64, len(peers))
	var floors []time.Duration
	for round := range rounds {
		if c.block < 1000 {
			t, err := block(c.block, nil, floor.write)
			if err != nil {
				return err
			}
			floors = append(floors, t)
		}
		for i := range peers {
			at := (i + round) % len(peers) // rotate which store goes first
			p := peers[at]
			var before func() error
			if c.before != nil {
				before = func() error { return c.before(p) }
			}
			t, err := block(c.block, before, func() error { return c.do(p) })
			if err != nil {
				return fmt.Errorf("%s: %w", p.name, err)
			}
			times[at] = append(times[at], t)
		}
		for i := range peers {
			ratios[i] = append(ratios[i], float64(times[i][round])/float64(times[0][round]))
		}
	}
	row := c.name + "\t-"
	if floors != nil {
		row = fmt.Sprint(c.name, "\t", short(stats.Median(floors)))
	}
	for i := range peers {
		row += fmt.Sprint("\t", short(stats.Median(times[i])))
		if r := ratios[i]; i > 0 {
			row += fmt.Sprintf("\t%.2f (%.2f to %.2f)", stats.Median(r), stats.At(r, 0.25), stats.At(r, 0.75))
		}
	}
	out.Add("%s", row)
	rows.AtMost(c.name+", relative to "+peers[1].name, stats.Compare(seconds(times[0]), seconds(times[1])), 0, 0)
	return nil
}

func seconds(times []time.Duration) (all []float64) {
	for _, t := range times {
		all = append(all, t.Seconds())
	}
	return all
}

// block returns the median time of n calls.
func block(n int, before, do func() error) (time.Duration, error) {
	times := make([]time.Duration, n)
	for i := range times {
		if before != nil {
			if err := before(); err != nil {
				return 0, err
			}
		}
		start := time.Now()
		if err := do(); err != nil {
			return 0, err
		}
		times[i] = time.Since(start)
	}
	return stats.Median(times), nil
}

func short(d time.Duration) time.Duration {
	if d > 10*time.Microsecond {
		return d.Round(time.Microsecond)
	}
	return d.Round(10 * time.Nanosecond)
}

// floor performs the device's smallest durable write, as a baseline.
type floor struct {
	file vfs.File
	page []byte
	off  int64
}

const floorBytes = 4 << 20

func newFloor(name string) (*floor, error) {
	f, err := vfs.OS.Create(name, 0)
	if err != nil {
		return nil, err
	}
	_, err = f.WriteAt(make([]byte, floorBytes), 0)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return nil, err
	}
	if f, err = vfs.OS.Open(name, vfs.Direct|vfs.DSync); errors.Is(err, vfs.ErrNoDirect) {
		f, err = vfs.OS.Open(name, vfs.DSync)
	}
	if err != nil {
		return nil, err
	}
	page := make([]byte, 2*4096)
	skip := -int(uintptr(unsafe.Pointer(&page[0]))) & 4095 // direct I/O needs an aligned buffer
	return &floor{file: f, page: page[skip : skip+4096]}, nil
}

func (f *floor) write() error {
	_, err := f.file.WriteAt(f.page, f.off)
	f.off = (f.off + 4096) % floorBytes
	return err
}
