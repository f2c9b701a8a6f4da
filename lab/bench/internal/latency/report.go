package latency

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/lab/bench/floor"
	"github.com/btrlog/btrlog/lab/bench/network"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

const (
	floorCName   = "floor (C)"
	floorGoName  = "floor (Go)"
	floorTCPName = "floor (Go, TCP)"
	secureName   = "with credentials"
)

const nodes, quorum = 3, 2

// scenario is the device of the nodes.
type scenario struct {
	name  string
	tmpfs bool
}

var scenarios = []scenario{{"tmpfs3", true}, {"disk3", false}}

// block is the result of one subject's turn. The CPU times are per round.
type block struct {
	took            []time.Duration
	servers, client time.Duration
}

type result struct {
	Void      []string         `json:"void,omitempty"` // reasons why the run is invalid
	Note      string           `json:"note,omitempty"`
	MTU       int              `json:"mtu"` // of the loopback, over which everything goes
	Blocks    int              `json:"blocks"`
	Scenarios []scenarioResult `json:"scenarios"`
}

type scenarioResult struct {
	Scenario string `json:"scenario"`
	Device   string `json:"device"`
	Nodes    int    `json:"nodes"`
	Quorum   int    `json:"quorum"`
	Bytes    int    `json:"record_bytes"`
	Rounds   int    `json:"most_rounds_in_a_block"`
	Samples  int    `json:"samples"` // of all subjects and blocks
	Rows     []row  `json:"rows"`
	// Floor and Product are the indexes in Rows of the floor that counts and of BtrLog.
	Floor   int `json:"floor_row"`
	Product int `json:"product_row"`
	// Credentials divides the p50 with credentials by that without.
	Credentials *stats.Ratio `json:"p50_with_credentials,omitempty"`
}

// row is one subject. Times are medians over the blocks, in microseconds. CPU times are given for
// all nodes together, and for the client.
type row struct {
	Name       string  `json:"name"`
	P50        float64 `json:"p50_us"`
	P99        float64 `json:"p99_us"`
	P999       float64 `json:"p999_us"`
	Max        float64 `json:"max_us"` // of all blocks
	ServersCPU float64 `json:"nodes_processor_us"`
	ClientCPU  float64 `json:"client_processor_us"`
	// These ratios are relative to the floor in Go. They are nil in the rows of the floors
	// themselves.
	P50Ratio  *ratio `json:"p50_over_floor,omitempty"`
	P99Ratio  *ratio `json:"p99_over_floor,omitempty"`
	P999Ratio *ratio `json:"p999_over_floor,omitempty"`
}

// ratio is a ratio of medians, with the quartiles of the ratios of individual blocks.
type ratio struct {
	Value float64 `json:"ratio"`
	Q1    float64 `json:"q1"`
	Q3    float64 `json:"q3"`
}

func (o *options) run(ctx context.Context) (*result, error) {
	r := &result{MTU: network.MTU(), Blocks: o.blocks}
	if o.floorC == "" {
		r.Note = "no C compiler: the floor in Go was not compared with one in C"
	}
	for _, name := range strings.Split(o.scenarios, ",") {
		i := slices.IndexFunc(scenarios, func(s scenario) bool { return s.name == name })
		if i < 0 {
			return nil, fmt.Errorf("no scenario %q", name)
		}
		for _, bytes := range o.sizes {
			s, err := o.scenario(ctx, scenarios[i], bytes, r)
			if err != nil {
				return nil, fmt.Errorf("%s, %d bytes: %w", name, bytes, err)
			}
			r.Scenarios = append(r.Scenarios, *s)
		}
	}
	return r, nil
}

func (o *options) scenario(ctx context.Context, sc scenario, bytes int, r *result) (*scenarioResult, error) {
	parent, device, rounds := o.disk, "disk, direct synced writes", max(o.rounds/3, 30)
	if sc.tmpfs {
		parent, device, rounds = o.tmpfs, "tmpfs, not durable", o.rounds
	}
	dir, err := os.MkdirTemp(parent, "latency-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	dir, err = filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	var subjects []*subject
	defer func() {
		for _, s := range subjects {
			s.stop()
		}
	}()
	begin := func(s *subject, err error) error {
		subjects = append(subjects, s)
		return err
	}
	withC := o.floorC != "" && bytes == smallBytes
	if withC {
		f, fail := floor.StartC(o.floorC, dir, nodes, quorum)
		err = begin(floorSubject(floorCName, f, fail))
	}
	firstFloor := len(subjects)
	if err == nil && floor.Datagrams.Carries(bytes) {
		f, fail := floor.Start(dir, floor.Datagrams, nodes, quorum)
		err = begin(floorSubject(floorGoName, f, fail))
	}
	if err == nil && bytes > smallBytes {
		f, fail := floor.Start(dir, floor.Stream, nodes, quorum)
		err = begin(floorSubject(floorTCPName, f, fail))
	}
	product := len(subjects)
	if err == nil {
		err = begin(o.product(ctx, "btrlog", dir))
	}
	withCredentials := o.secure && bytes == smallBytes
	if err == nil && withCredentials {
		err = begin(o.product(ctx, secureName, dir))
	}
	if err != nil {
		return nil, err
	}
	blocks, samples := make([][]*block, len(subjects)), 0
	for turn := range o.blocks + 1 { // the first one warms up
		for i, s := range subjects {
			b, err := s.block(rounds, bytes)
			if err != nil {
				return nil, err
			}
			if turn > 0 {
				blocks[i] = append(blocks[i], b)
				samples += len(b.took)
			}
		}
	}
	out := &scenarioResult{
		Scenario: sc.name,
		Device:   device,
		Nodes:    nodes,
		Quorum:   quorum,
		Bytes:    bytes,
		Rounds:   rounds,
		Samples:  samples,
		Floor:    firstFloor + fastest(blocks[firstFloor:product]),
		Product:  product,
	}
	for i, s := range subjects {
		out.Rows = append(out.Rows, summarise(s.name, blocks[i], blocks[out.Floor], i >= product))
	}
	if withCredentials {
		ratio := stats.Compare(values(blocks[len(blocks)-1], quantile(0.5)), values(blocks[product], quantile(0.5)))
		out.Credentials = &ratio
	}
	if withC {
		if q := out.Rows[out.Floor].P50 / out.Rows[0].P50; q > 1.3 {
			r.Void = append(r.Void,
				fmt.Sprintf("%s: the Go floor takes %.2f times as long as the C floor; the limit is 1.3", sc.name, q))
		}
	}
	return out, nil
}

// fastest returns the index of the subject with the lowest p50.
func fastest(subjects [][]*block) int {
	var medians []float64
	for _, blocks := range subjects {
		medians = append(medians, stats.Median(values(blocks, quantile(0.5))))
	}
	return slices.Index(medians, slices.Min(medians))
}

func quantile(q float64) func(*block) float64 {
	return func(b *block) float64 { return micro(stats.At(b.took, q)) }
}

func summarise(name string, own, floor []*block, product bool) row {
	typical := func(value func(*block) float64) float64 { return round(stats.Median(values(own, value))) }
	p50, p99, p999 := quantile(0.5), quantile(0.99), quantile(0.999)
	r := row{
		Name:       name,
		P50:        typical(p50),
		P99:        typical(p99),
		P999:       typical(p999),
		ServersCPU: typical(func(b *block) float64 { return micro(b.servers) }),
		ClientCPU:  typical(func(b *block) float64 { return micro(b.client) }),
	}
	for _, b := range own {
		r.Max = max(r.Max, micro(slices.Max(b.took)))
	}
	if product {
		r.P50Ratio, r.P99Ratio, r.P999Ratio =
			compare(own, floor, p50), compare(own, floor, p99), compare(own, floor, p999)
	}
	return r
}

func compare(own, floor []*block, value func(*block) float64) *ratio {
	r := stats.Compare(values(own, value), values(floor, value))
	return &ratio{round(r.Ratio), round(r.Low), round(r.High)}
}

func values(blocks []*block, value func(*block) float64) (v []float64) {
	for _, b := range blocks {
		v = append(v, value(b))
	}
	return v
}

func micro(d time.Duration) float64 { return float64(d.Nanoseconds()) / 1e3 }

func round(x float64) float64 { return math.Round(x*100) / 100 }

// table writes the result in human-readable form.
func (r *result) table(out io.Writer) {
	for _, s := range r.Scenarios {
		fmt.Fprintf(out, "%s: %d of %d nodes, %s, %d bytes, one in flight, MTU %d; %d blocks of at most %d, "+
			"%d samples\n", s.Scenario, s.Quorum, s.Nodes,
			s.Device, s.Bytes, r.MTU, r.Blocks, s.Rounds, s.Samples)
		t := stats.NewTable("\tp50 µs\tp99\tp99.9\tmax\tnodes' CPU\tclient's CPU\tp50/floor\tp99/floor\tp99.9/floor")
		for _, row := range s.Rows {
			t.Add("%s\t%.1f\t%.1f\t%.1f\t%.0f\t%.1f\t%.1f\t%v\t%v\t%v",
				row.Name, row.P50, row.P99, row.P999, row.Max, row.ServersCPU, row.ClientCPU,
				row.P50Ratio, row.P99Ratio, row.P999Ratio)
		}
		fmt.Fprintln(out, t)
		if s.Credentials != nil {
			fmt.Fprintf(out, "p50 with credentials over without: %v; target ≤ %g\n\n", s.Credentials, mostCredentials)
		}
	}
	if r.Note != "" {
		fmt.Fprintln(out, r.Note)
	}
}

func (r *ratio) String() string {
	if r == nil {
		return "-"
	}
	return fmt.Sprintf("%.2f (%.2f-%.2f)", r.Value, r.Q1, r.Q3)
}

// Upper limits for the ratios.
const (
	mostP50 = 1.5
	mostP99 = 2.0 // on tmpfs with three nodes: a disk's own tail varies more than that
	// mostLargeP50 is lower, because the floor's copies take a larger share of a large append.
	mostLargeP50    = 1.4
	mostCPU         = 2.0  // of the nodes
	mostCredentials = 1.05 // relative to the same cluster without credentials
)

// verdict returns an error if the run is invalid.
func (r *result) verdict() error {
	var errs []error
	for _, v := range r.Void {
		errs = append(errs, errors.New("void: "+v))
	}
	return errors.Join(errs...)
}
