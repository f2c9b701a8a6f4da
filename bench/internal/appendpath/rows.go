package appendpath

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/btrlog/btrlog/bench/floor"
	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/bench/network"
	"github.com/btrlog/btrlog/internal/testkit/stats"
)

// aloneBytes are the sizes of records that are measured one at a time on both devices. They stand
// for a small record, a large row and a page.
var aloneBytes = []int{recordBytes, 2000, 8 << 10}

// alone compares a single append with the floor for the same size. Each run uses fresh processes.
func (o *options) alone(ctx context.Context, r *sizesReport) error {
	program, err := floor.Compile(o.work)
	if err != nil {
		return err
	}
	for _, dir := range []string{o.dir, o.disk} {
		device := load.Device(dir)
		latency, processor := map[int][]float64{}, map[int][]float64{}
		voids := 0
		for runs := 0; runs < o.runs && voids <= o.runs; { // repeat void runs
			on := *o
			on.dir = dir
			samples, language, err := on.aloneRun(ctx, program)
			if err != nil {
				return err
			}
			if language > mostLanguage {
				voids++
				continue
			}
			runs++
			for _, s := range samples {
				_, f := s.floor()
				latency[s.bytes] = append(latency[s.bytes], s.alone.compare(f, p50).Ratio)
				processor[s.bytes] = append(processor[s.bytes], s.alone.nodesMedian()/f.nodesMedian())
			}
		}
		if voids > 0 {
			r.Rows.Printed(fmt.Sprintf("%s: void runs (the Go floor took more than %g times as long as the C floor)",
				device,
				mostLanguage), float64(voids))
		}
		for _, n := range aloneBytes {
			what := fmt.Sprintf("%s: one append of %d bytes relative to the floor, ", device, n)
			if n == recordBytes {
				r.Rows.AtMost(what+"p50, the worst run", worst(latency[n]), 1.5, 1.25)
				r.Rows.AtMost(what+"CPU time of the nodes, the worst run", worst(processor[n]), 2, 1.5)
				continue
			}
			r.Rows.AtMost(what+"p50", middle(latency[n]), 1.4, 1.2)
			r.Rows.AtMost(what+"CPU time of the nodes", middle(processor[n]), 0, 0)
		}
	}
	return nil
}

// mostLanguage limits how much slower the floor in Go may be than the floor in C. Above this ratio,
// the run is void.
const mostLanguage = 1.3

// middle returns the median of the runs, and worst the maximum. Both include the range.
func middle(runs []float64) stats.Ratio {
	return stats.Ratio{Ratio: stats.Median(runs), Low: stats.At(runs, 0), High: stats.At(runs, 1), Blocks: len(runs)}
}

func worst(runs []float64) stats.Ratio {
	v := middle(runs)
	v.Ratio = v.High
	return v
}

// aloneRun is one run. Its language ratio is the time of the Go floor divided by that of the C
// floor, or 0 if there is no C compiler.
func (o *options) aloneRun(ctx context.Context, program string) (samples []*sample, language float64, err error) {
	c, p, err := o.begin(ctx)
	if err != nil {
		return nil, 0, err
	}
	defer c.stop()
	w, err := o.startFloors(c.Dir)
	if err != nil {
		return nil, 0, err
	}
	defer w.stop()
	if _, err := p.order(order{Do: "open", Log: "wal", Count: 1}); err != nil {
		return nil, 0, err
	}
	if err := fillCaches(p); err != nil {
		return nil, 0, err
	}
	var all []*series
	for _, n := range aloneBytes {
		s, ss := o.sample(p, w, n)
		samples, all = append(samples, s), append(all, ss...)
	}
	var inC *series
	if program != "" {
		f, err := floor.StartC(program, c.Dir, o.nodes, o.nodes/2+1)
		if err != nil {
			return nil, 0, err
		}
		defer f.Stop()
		inC = floorSeries(f, recordBytes, o.length)
		all = append(all, inC)
	}
	if err := o.turns(c, all); err != nil {
		return nil, 0, err
	}
	if inC != nil {
		language = samples[0].floors[floor.Datagrams].compare(inC, p50).Ratio
	}
	return samples, language, nil
}

// fillCaches appends pages one at a time until the nodes' caches are full. Until then, a new node
// takes a page fault for every 4 KiB, which a node in service does not.
func fillCaches(p *worker) error {
	const cacheBytes = 64 << 20 // the default of --memory-budget
	_, err := p.order(order{Do: "pipeline", Log: "wal", Bytes: 8 << 10, Depth: 1, MostBytes: cacheBytes,
		For: time.Minute})
	return err
}

const (
	// bulkBytes is the size of a record in a batch import.
	bulkBytes = 128 << 10
	// bulkTime is a multiple of the block time. It is long enough to include most of the archiving.
	bulkTime = 10
	// copies counts the three nodes and the archive.
	copies = 4
	// countedBytes is the amount appended while counting the nodes' writes, unless countedTime
	// expires first. It must be large, because nodes zero whole files in advance.
	countedBytes = 512 << 20
	countedTime  = time.Minute
)

// bulk alternates between filling a log on disk and writing the same data to one plain file per
// copy.
func (o *options) bulk(ctx context.Context, r *sizesReport) error {
	on := *o
	on.dir = o.disk
	on.blocks, on.length = (o.blocks+1)/2, bulkTime*o.length
	c, p, err := on.begin(ctx)
	if err != nil {
		return err
	}
	defer c.stop()
	files, err := floor.OpenFiles(c.Dir, copies)
	if err != nil {
		return err
	}
	defer files.Close()
	if _, err := p.order(order{Do: "open", Log: "wal", Count: 1}); err != nil {
		return err
	}
	write := func(bytes int) *series {
		return &series{name: "files", run: func() (*answer, error) {
			perSecond, err := files.Write(bytes, on.length/4)
			return &answer{Committed: int(perSecond / bulkBytes), Seconds: 1}, err
		}}
	}
	ord := pipelined(bulkBytes)
	ord.MostBytes = 0
	logs, same, large := orders(p, "log", on.length, ord), write(bulkBytes), write(mostBytes)
	if err := on.turns(c, []*series{logs, same, large}); err != nil {
		return err
	}
	device := load.Device(on.dir)
	r.Rows.AtLeast(device+": throughput of 128 KiB records, relative to one of four files written concurrently in 1 "+
		"MiB writes",
		logs.compare(large, rate), 0.7, 0)
	r.Rows.AtLeast("the same, 128 KiB a write", logs.compare(same, rate), 0, 0)
	r.Rows.Printed("the same, MB/s of the log", logs.median(rate)*bulkBytes/1e6)
	if device == "tmpfs" {
		return nil // there is nothing to be counted
	}
	if err := c.rest(); err != nil {
		return err
	}
	ord.MostBytes, ord.For = countedBytes, countedTime
	if o.quick {
		ord.For = on.length
	}
	before := c.written()
	a, err := p.order(ord)
	if err = errors.Join(err, c.rest()); err != nil {
		return err
	}
	wrote := float64(c.written()-before) / float64(a.Committed) / bulkBytes
	what := "%s: bytes written to the device per byte appended, all nodes and the archive, %.0f MB in 128 KiB records"
	r.Rows.AtMost(fmt.Sprintf(what, device, float64(a.Committed)*bulkBytes/1e6), stats.Ratio{Ratio: wrote}, 4.5, 0)
	return nil
}

// written returns the bytes that the nodes have written to devices, including the archive.
func (c *site) written() (sum int64) {
	for _, pid := range c.Pids() {
		text, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "io"))
		if err != nil {
			continue // it has ended, which others will notice
		}
		for line := range strings.Lines(string(text)) {
			name, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
			n, _ := strconv.ParseInt(value, 10, 64)
			switch name {
			case "write_bytes":
				sum += n
			case "cancelled_write_bytes": // removed before they were written
				sum -= n
			}
		}
	}
	return sum
}

// lossRow compares the rate of 8 KiB records with and without loss.
func (o *options) lossRow(ctx context.Context, r *sizesReport) error {
	on := *o
	on.length = lossTime * o.length
	ord := pipelined(8 << 10)
	ss, err := on.lossy(ctx, ord)
	if err != nil {
		return err
	}
	what := fmt.Sprintf("rate of 8 KiB records with %.3g %% packet loss, relative to no loss", 100*o.loss)
	r.Rows.AtLeast(what, ss[1].compare(ss[0], rate), 0.7, 0)
	return nil
}

// lossTime is a multiple of the block time. TCP may stall for 200 ms after a lost packet.
const lossTime = 5

const (
	// holeBytes is the payload of the largest datagram that gets through while the network path
	// drops large datagrams (a hole).
	holeBytes = 1200
	// holeMost is the allowed latency of an append in seconds. patience is the timeout.
	holeMost = 1
	patience = 5 * time.Second
	// holeAfter is the time into a run at which the hole opens. holeFor is the total time for which
	// the run appends.
	holeAfter, holeFor = time.Second, 3 * time.Second
)

// holes drops all large datagrams and measures how long appends stall.
func (o *options) holes(ctx context.Context, r *sizesReport) (err error) {
	open := network.Conditions{Wire: true}
	hole := network.Conditions{MostUDP: holeBytes}
	if err := network.Set(open); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, network.Set(network.Conditions{})) }()
	c, err := o.startSite()
	if err != nil {
		return err
	}
	defer c.stop()
	for i, x := range []struct {
		what   string
		before network.Conditions
	}{{"from the start", hole}, {"from halfway through", open}} {
		for _, bytes := range []int{holeBytes + 100, 8 << 10} {
			if err := network.Set(x.before); err != nil {
				return err
			}
			p, err := c.client(ctx, "") // a fresh client knows nothing about the path
			if err != nil {
				return err
			}
			log := fmt.Sprintf("hole%d-%d-", i, bytes)
			if _, err := p.order(order{Do: "open", Log: log, Count: 1}); err != nil {
				return err
			}
			opened := make(chan error, 1)
			time.AfterFunc(holeAfter, func() { opened <- network.Set(hole) })
			a, err := p.order(order{Do: "wait", Log: log, Bytes: bytes, For: holeFor, Patience: patience})
			if err := errors.Join(err, <-opened); err != nil {
				return err
			}
			what := fmt.Sprintf("a path that loses datagrams above %d bytes %s: longest wait of an append of %d "+
				"bytes, s",
				holeBytes, x.what, bytes)
			if a.Stuck {
				what += ", timed out"
			}
			r.Rows.AtMost(what, stats.Ratio{Ratio: a.Max / 1e6}, holeMost, 0)
		}
	}
	return nil
}
