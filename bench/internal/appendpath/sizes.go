package appendpath

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/bench/floor"
	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/bench/network"
	"github.com/btrlog/btrlog/internal/testkit/stats"
)

// part is one measurement of the sizes command.
type part struct {
	name string
	run  func(*options, context.Context, *sizesReport) error
}

// parts are in the order in which they run.
var parts = []part{{"curve", (*options).curve}, {"alone", (*options).alone}, {"bulk", (*options).bulk},
	{"loss", (*options).lossRow}, {"hole", (*options).holes}}

func partNames() (names []string) {
	for _, p := range parts {
		names = append(names, p.name)
	}
	return names
}

// sizesReport is what sizes prints.
type sizesReport struct {
	load.Machine
	Minutes float64      `json:"minutes"`
	Curve   []*sizePoint `json:"curve,omitempty"`
	Rows    stats.Rows   `json:"rows"`
}

// sizePoint holds the cost of records of one size. Times are in microseconds, and are medians over
// the blocks. CPU times are per append, summed over all nodes.
type sizePoint struct {
	Bytes          int             `json:"bytes"`
	P50            stats.Ratio     `json:"alone_p50_over_floor"` // one append alone, and the floor's
	Way            floor.Transport `json:"floor_way"`            // the faster transport
	AloneClient    float64         `json:"alone_client_cpu_us"`
	AloneNodes     float64         `json:"alone_nodes_cpu_us"`
	FloorClient    float64         `json:"floor_client_cpu_us"`
	FloorNodes     float64         `json:"floor_nodes_cpu_us"`
	Records        float64         `json:"pipelined_records_per_s"`
	BytesPerSecond float64         `json:"pipelined_bytes_per_s"`
	Client         float64         `json:"pipelined_client_cpu_us"`
	Nodes          float64         `json:"pipelined_nodes_cpu_us"`

	// Floors has the floor's p50 for each transport that can carry the record.
	Floors map[floor.Transport]float64 `json:"floor_p50_us"`
}

// leastBytes and mostBytes bound the curve. Each size is √2 times the previous one.
const leastBytes, mostBytes = 64, 1 << 20

func curveSizes() (sizes []int) {
	for i := 0; ; i++ {
		n := int(math.Round(leastBytes * math.Pow(2, float64(i)/2)))
		if n > mostBytes {
			return sizes
		}
		sizes = append(sizes, n)
	}
}

// steepest returns the largest ratio of cost growth to size growth between adjacent sizes, and the
// size at which it occurs. The ratio is at most 1 if cost grows no faster than size.
func steepest(sizes []int, cost []float64) (step float64, at int) {
	for i := 1; i < len(sizes); i++ {
		if s := cost[i] / cost[i-1] * float64(sizes[i-1]) / float64(sizes[i]); s > step {
			step, at = s, sizes[i]
		}
	}
	return step, at
}

const (
	// inFlightBytes and inFlightMost limit a pipeline's bytes and records in flight.
	inFlightBytes = 4 << 20
	inFlightMost  = 512
	// blockBytes limits a block of large records, because they stay in memory when the store is on
	// tmpfs.
	blockBytes = 16 << 20
)

// pipelined returns the order for a pipeline with records of the given size.
func pipelined(bytes int) order {
	depth := min(inFlightMost, max(4, inFlightBytes/bytes))
	return order{Do: "pipeline", Log: "wal", Bytes: bytes, Depth: depth, MostBytes: blockBytes}
}

// orders returns a series that repeats one order in each block.
func orders(p *worker, name string, length time.Duration, ord order) *series {
	ord.For = length
	return &series{name: name, run: func() (*answer, error) { return p.order(ord) }}
}

// ways contains one running floor per transport.
type ways map[floor.Transport]*floor.Floor

func (o *options) startFloors(dir string) (ways, error) {
	w := ways{}
	for _, way := range []floor.Transport{floor.Datagrams, floor.Stream} {
		f, err := floor.Start(dir, way, o.nodes, o.nodes/2+1)
		if err != nil {
			w.stop()
			return nil, err
		}
		w[way] = f
	}
	return w, nil
}

func (w ways) stop() {
	for _, f := range w {
		f.Stop()
	}
}

// sample compares a single append of one size with the floor of each suitable transport.
type sample struct {
	bytes  int
	alone  *series
	floors map[floor.Transport]*series
}

// sample creates the series for one size, and also returns them as a list.
func (o *options) sample(p *worker, w ways, bytes int) (s *sample, all []*series) {
	s = &sample{bytes: bytes, floors: map[floor.Transport]*series{}}
	ord := pipelined(bytes)
	ord.Depth = 1
	s.alone = orders(p, fmt.Sprintf("%d bytes", bytes), o.length, ord)
	all = append(all, s.alone)
	for _, way := range []floor.Transport{floor.Datagrams, floor.Stream} {
		if way.Carries(bytes) {
			s.floors[way] = floorSeries(w[way], bytes, o.length)
			all = append(all, s.floors[way])
		}
	}
	return s, all
}

// floor returns the faster transport and its series.
func (s *sample) floor() (way floor.Transport, f *series) {
	for w, x := range s.floors {
		if f == nil || x.median(p50) < f.median(p50) {
			way, f = w, x
		}
	}
	return way, f
}

// floorRounds is more rounds than a floor can complete in one block.
const floorRounds = 100_000

func floorSeries(f *floor.Floor, bytes int, length time.Duration) *series {
	return &series{name: "floor", spent: f.CPUTime, run: func() (*answer, error) {
		before, began := f.Client.CPUTime(), time.Now()
		took, err := f.Block(floorRounds, bytes, length)
		if err != nil {
			return nil, err
		}
		a := &answer{Committed: len(took), Seconds: time.Since(began).Seconds()}
		a.Processor = micro(f.Client.CPUTime()-before) / float64(len(took))
		a.latencies(took)
		return a, nil
	}}
}

// measureSizes runs the chosen parts. It returns an error that lists the missed targets.
func measureSizes(ctx context.Context, o *options) error {
	began := time.Now()
	if o.quick {
		o.blocks, o.length, o.runs = 1, 50*time.Millisecond, 1
	}
	chosen := strings.Split(o.only, ",")
	for _, c := range chosen {
		if !slices.Contains(partNames(), c) {
			return fmt.Errorf("-only %s: there are %s", c, strings.Join(partNames(), ", "))
		}
	}
	// fail early if the network cannot be shaped
	if slices.Contains(chosen, "loss") || slices.Contains(chosen, "hole") {
		if err := network.Set(network.Conditions{}); err != nil {
			return fmt.Errorf("the parts loss and hole: %w", err)
		}
	}
	r := &sizesReport{Machine: load.Here(o.disk)}
	var err error
	for _, p := range parts {
		if slices.Contains(chosen, p.name) && err == nil {
			fmt.Fprintf(os.Stderr, "%v %s\n", time.Since(began).Round(time.Second), p.name)
			if err = p.run(o, ctx, r); err != nil {
				err = fmt.Errorf("%s: %w", p.name, err)
			}
		}
	}
	r.Minutes = time.Since(began).Minutes()
	return errors.Join(err, r.write(o), r.Rows.Missed()) // keep partial results after an error
}

// write writes the result as tables and as JSON.
func (r *sizesReport) write(o *options) error {
	if o.json != "-" {
		r.table(o)
	}
	if o.json == "" {
		return nil
	}
	return load.WriteJSON(o.json, r)
}

// curve measures every size, both one append at a time and pipelined. It alternates these with the
// floor for the same size.
func (o *options) curve(ctx context.Context, r *sizesReport) error {
	c, p, err := o.begin(ctx)
	if err != nil {
		return err
	}
	defer c.stop()
	w, err := o.startFloors(c.Dir)
	if err != nil {
		return err
	}
	defer w.stop()
	if _, err := p.order(order{Do: "open", Log: "wal", Count: 1}); err != nil {
		return err
	}
	if err := fillCaches(p); err != nil {
		return err
	}
	sizes := curveSizes()
	samples, full := make([]*sample, len(sizes)), make([]*series, len(sizes))
	var all []*series
	for i, n := range sizes {
		s, ss := o.sample(p, w, n)
		samples[i], full[i] = s, orders(p, fmt.Sprintf("%d bytes, pipelined", n), o.length, pipelined(n))
		all = append(append(all, ss...), full[i])
	}
	if err := o.turns(c, all); err != nil {
		return err
	}
	processor := func(a *answer) float64 { return a.Processor }
	var alone, gap, busy []float64
	for i, s := range samples {
		way, f := s.floor()
		pt := &sizePoint{Bytes: s.bytes, P50: s.alone.compare(f, p50), Way: way,
			AloneClient: s.alone.median(processor), AloneNodes: s.alone.nodesMedian(),
			FloorClient: f.median(processor), FloorNodes: f.nodesMedian(),
			Records: full[i].median(rate), Client: full[i].median(processor), Nodes: full[i].nodesMedian()}
		pt.BytesPerSecond = pt.Records * float64(s.bytes)
		pt.Floors = map[floor.Transport]float64{}
		for transport, x := range s.floors {
			pt.Floors[transport] = x.median(p50)
		}
		r.Curve = append(r.Curve, pt)
		alone, gap, busy = append(alone, pt.P50.A), append(gap, 1/pt.Records), append(busy, pt.Client+pt.Nodes)
	}
	for _, x := range []struct {
		what string
		cost []float64
	}{
		{"p50 with one in flight", alone},
		{"time per record, pipelined", gap},
		{"CPU time per record, pipelined, client and nodes", busy},
	} {
		step, at := steepest(sizes, x.cost)
		what := fmt.Sprintf("steepest step in cost relative to the step in size (%s), at %d bytes", x.what, at)
		r.Rows.AtMost(what, stats.Ratio{Ratio: step}, 1.5, 1.3)
	}
	kib, page := full[slices.Index(sizes, 1<<10)], full[slices.Index(sizes, 8<<10)]
	v := page.compare(kib, rate)
	for _, x := range []*float64{&v.Ratio, &v.Low, &v.High} {
		*x *= 8 // of bytes, not of records
	}
	r.Rows.AtLeast("pipelined throughput of 8 KiB records relative to 1 KiB records", v, 1, 0)
	return nil
}

// table writes the result in human-readable form.
func (r *sizesReport) table(o *options) {
	fmt.Printf("%s; %.1f minutes; %d nodes, quorum %d; medians of alternating blocks of %v\n\n",
		r.Machine, r.Minutes, o.nodes, o.nodes/2+1, o.length)
	if len(r.Curve) > 0 {
		fmt.Printf("Cost of a record by size, %s. The floor uses datagrams or a stream, whichever is faster. "+
			"CPU times are in µs per append.\n", load.Device(o.dir))
		t := stats.NewTable("bytes\talone p50 µs\tfloor\tratio\tvia\tCPU client\tnodes\tfloor's client\tnodes\t" +
			"pipelined records/s\tMB/s\tCPU client\tnodes")
		for _, p := range r.Curve {
			t.Add("%d\t%.0f\t%.0f\t%.2f\t%s\t%.0f\t%.0f\t%.0f\t%.0f\t%.0f\t%.1f\t%.1f\t%.1f",
				p.Bytes, p.P50.A, p.P50.B, p.P50.Ratio, p.Way, p.AloneClient, p.AloneNodes, p.FloorClient, p.FloorNodes,
				p.Records, p.BytesPerSecond/1e6, p.Client, p.Nodes)
		}
		fmt.Println(t)
	}
	fmt.Println(r.Rows.Table())
}
