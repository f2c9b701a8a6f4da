// Package failover measures how long it takes to take over a log. It compares that time with the
// floor, which is the minimum possible on this machine. It prints one JSON object. Run it in the
// bench directory:
//
//	go run . failover -takeovers 1000
//
// Three nodes run as separate processes. Two clients repeatedly take over one log from each other.
// Records are in flight each time, so there is usually a tail to repair. Takeovers that find no
// tail are counted too.
//
// The floor consists of two compare-and-swaps and three quorum writes (promise, repair and
// activate). The floor is measured with plain system calls after every takeover. Each
// compare-and-swap durably replaces a file as large as the log's metadata record. Each quorum write
// asks three processes to sync 4 KiB and waits for two of them.
//
// A real takeover also reads the metadata and the tail, and goes through the object store. The
// store's own compare-and-swap is reported separately as store_swap. Further rows vary the size of
// the tail but use the same floor.
package failover

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"math"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/bench/floor"
	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/bench/network"
	"github.com/btrlog/btrlog/lab/rig/stats"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/localdir"
)

const nodes, quorum = 3, 2

// summary summarises samples in microseconds.
type summary struct {
	P50 float64 `json:"p50_us"`
	P99 float64 `json:"p99_us"`
	Max float64 `json:"max_us"`
}

type result struct {
	FileSystem string `json:"directory"`
	MTU        int    `json:"mtu"` // of the loopback, over which everything goes
	row
	Rows []*row `json:"other_tails"`
}

// row contains the results for one log.
type row struct {
	Takeovers  int                `json:"takeovers"`
	Records    int                `json:"records_under_way"`
	Bytes      int                `json:"bytes_each"`
	Repaired   int                `json:"repaired_lsns"`
	WithRepair int                `json:"takeovers_with_repair"`
	RecordSize int64              `json:"record_bytes"` // of the log's record at the end
	Stages     map[string]summary `json:"stages"`
	Total      summary            `json:"total"`
	Floors     map[string]summary `json:"floors"`
	// FloorP50 is the sum of the floors' medians for two compare-and-swaps and three quorum writes.
	// FloorP99 is the same sum of their p99s.
	FloorP50 float64 `json:"floor_p50_us"`
	FloorP99 float64 `json:"floor_p99_us"`
	RatioP50 float64 `json:"ratio_p50"`
	RatioP99 float64 `json:"ratio_p99"`
	// RatioOfSums divides the median takeover time by the median of the summed floors. On a busy
	// machine, the median of a sum is well above the sum of the medians.
	RatioOfSums float64 `json:"ratio_of_sums_p50"`
}

// Main runs the subcommand.
func Main(args []string) error {
	var o options
	f := flag.NewFlagSet("failover", flag.ExitOnError)
	cluster.Flag(f, &o.binary)
	f.StringVar(&o.dir, "dir", "",
		"directory for the nodes, on the device to measure (default: the temporary directory)")
	f.IntVar(&o.takeovers, "takeovers", 1000, "number of takeovers")
	f.IntVar(&o.records, "records", 3, "number of 128-byte records in flight at each takeover")
	f.IntVar(&o.others, "others", 100, "takeovers for each of the other tails")
	mtu := network.Flag(f)
	if err := f.Parse(args); err != nil {
		return err
	}
	if err := network.Enter(*mtu); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	r, err := o.run(ctx)
	if err != nil {
		return err
	}
	return errors.Join(load.WriteJSON("-", r), r.save())
}

type options struct {
	binary, dir                string
	takeovers, records, others int
}

func (o *options) run(ctx context.Context) (*result, error) {
	dir, err := os.MkdirTemp(o.dir, "failover-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	c, err := cluster.Start(cluster.Config{Binary: o.binary, Dir: dir, Nodes: nodes})
	if err != nil {
		return nil, err
	}
	defer c.Close()
	store := filepath.Join(c.Dir, "store")
	writes, err := floor.Start(dir, floor.Datagrams, nodes, quorum)
	if err != nil {
		return nil, err
	}
	defer writes.Stop()
	return o.measure(ctx, dir, store, writes)
}

func (o *options) measure(ctx context.Context, dir, store string, writes *floor.Floor) (*result, error) {
	m := &meter{floor: writes}
	for i := range m.clients {
		c, err := btrlog.Connect(ctx, btrlog.Config{
			StoreURL: "file://" + store,
			Opener:   fmt.Sprintf("client %d", i),
			Logger:   slog.New(slog.DiscardHandler),
		})
		if err != nil {
			return nil, err
		}
		defer c.Close()
		m.clients[i] = c
	}
	var err error
	if m.store, err = newStoreSwap(ctx, store); err != nil {
		return nil, err
	}
	if m.swap, err = newFloorSwap(filepath.Join(dir, "floor-swap")); err != nil {
		return nil, err
	}
	defer m.swap.close()
	r := &result{FileSystem: dir, MTU: network.MTU(), row: row{Takeovers: o.takeovers, Records: o.records, Bytes: 128}}
	r.Rows = []*row{
		{Takeovers: o.others},
		{Takeovers: o.others, Records: 64, Bytes: 128},
		{Takeovers: o.others, Records: 64, Bytes: 16 << 10},
	}
	for i, w := range append([]*row{&r.row}, r.Rows...) {
		if w.Takeovers > 0 {
			err = m.measure(ctx, fmt.Sprintf("wal-%d", i), w)
		}
		if err != nil {
			return nil, fmt.Errorf("%d records of %d bytes: %w", w.Records, w.Bytes, err)
		}
	}
	return r, nil
}

// meter takes the samples.
type meter struct {
	clients [2]*btrlog.Client
	floor   *floor.Floor
	swap    *floorSwap
	store   *storeSwap
}

const warmUp = 10

// fiveFloors are the floors of one takeover, in the order of its stages.
type fiveFloors struct {
	swaps  [2]time.Duration
	writes [3]time.Duration
}

func (m *meter) floors(body []byte) (f fiveFloors, err error) {
	for i, writes := range [][]time.Duration{f.writes[:2], f.writes[2:]} {
		body[len(body)-1] ^= byte(i) // another record than the last one
		if f.swaps[i], err = m.swap.once(body); err != nil {
			return f, err
		}
		took, err := m.floor.Block(len(writes), 128, time.Minute)
		if err != nil {
			return f, err
		}
		copy(writes, took)
	}
	return f, nil
}

func (m *meter) measure(ctx context.Context, name string, r *row) error {
	if _, err := m.clients[0].Create(ctx, name, btrlog.LogOptions{}); err != nil {
		return err
	}
	w, err := m.clients[1].OpenWriter(ctx, name, btrlog.WriterOptions{})
	if err != nil {
		return err
	}
	stages := make(map[string][]float64)
	floors := make(map[string][]float64)
	add := func(m map[string][]float64, what string, d time.Duration) {
		m[what] = append(m[what], float64(d.Nanoseconds())/1e3)
	}
	record := make([]byte, max(r.Bytes, 128))
	for i := range r.Takeovers + warmUp {
		last, err := w.Append(ctx, record)
		if err == nil {
			err = w.Sync(ctx, last)
		}
		for range r.Records {
			if err == nil {
				_, err = w.Append(ctx, record)
			}
		}
		if err != nil {
			return err
		}
		next, err := m.clients[i%2].OpenWriter(ctx, name, btrlog.WriterOptions{})
		if err != nil {
			return err
		}
		if err := w.Close(ctx); err != nil && !errors.Is(err, btrlog.ErrFenced) {
			return err
		}
		w = next
		if r.RecordSize, err = m.store.size(ctx, "logs/"+name+".json"); err != nil {
			return err
		}
		body := fmt.Appendf(nil, "%-*d", r.RecordSize, i)
		f, err := m.floors(body)
		if err != nil {
			return err
		}
		own, err := m.store.once(ctx, body)
		if err != nil {
			return err
		}
		if i < warmUp {
			continue
		}
		info := w.Info()
		t := info.Opened
		for what, d := range map[string]time.Duration{
			"token":    t.Token,
			"fence":    t.Fence,
			"tail":     t.Tail,
			"repair":   t.Repair,
			"record":   t.Record,
			"activate": t.Activate,
			"total":    t.Total(),
		} {
			add(stages, what, d)
		}
		var sum time.Duration
		for _, d := range f.swaps {
			add(floors, "compare_and_swap", d)
			sum += d
		}
		for _, d := range f.writes {
			add(floors, "quorum_write", d)
			sum += d
		}
		add(floors, "all_five", sum)
		add(floors, "store_swap", own)
		r.Repaired += info.Repaired
		if info.Repaired > 0 {
			r.WithRepair++
		}
	}
	r.Stages, r.Floors = make(map[string]summary), make(map[string]summary)
	for what, v := range stages {
		r.Stages[what] = summarise(v)
	}
	r.Total = r.Stages["total"]
	delete(r.Stages, "total")
	for what, v := range floors {
		r.Floors[what] = summarise(v)
	}
	cas, write := r.Floors["compare_and_swap"], r.Floors["quorum_write"]
	r.FloorP50, r.FloorP99 = 2*cas.P50+3*write.P50, 2*cas.P99+3*write.P99
	r.RatioOfSums = round(r.Total.P50 / r.Floors["all_five"].P50)
	r.RatioP50, r.RatioP99 = round(r.Total.P50/r.FloorP50), round(r.Total.P99/r.FloorP99)
	return w.Close(ctx)
}

func summarise(v []float64) summary {
	slices.Sort(v)
	at := func(q float64) float64 { return round(stats.AtSorted(v, q)) }
	return summary{at(0.5), at(0.99), at(1)}
}

func round(x float64) float64 { return math.Round(x*100) / 100 }

// storeSwap is the store's compare-and-swap by itself.
type storeSwap struct {
	store objstore.Store
	etag  string
}

func newStoreSwap(ctx context.Context, dir string) (*storeSwap, error) {
	s, err := localdir.Open(dir, localdir.Options{})
	if err != nil {
		return nil, err
	}
	info, err := s.Put(ctx, "floor/record", []byte("first"), nil, objstore.IfAbsent())
	return &storeSwap{store: s, etag: info.ETag}, err
}

func (s *storeSwap) size(ctx context.Context, key string) (int64, error) {
	info, err := s.store.Head(ctx, key)
	return info.Size, err
}

func (s *storeSwap) once(ctx context.Context, body []byte) (time.Duration, error) {
	began := time.Now()
	info, err := s.store.Put(ctx, "floor/record", body, nil, objstore.IfMatch(s.etag))
	s.etag = info.ETag
	return time.Since(began), err
}
