// Package lstbench checks the lst storage engine against its targets for speed and size. Each
// benchmark is called a row, because it fills one row of the table of requirements.
//
//   - Speeds are reported as ratios to a baseline from the same run, not as absolute times (LB1).
//     The baseline is either a raw system call or lst itself under a different load. The benchmark
//     and its baseline take turns (A B A B), and each turn is called a block. The reported value is
//     the ratio of their median block times. Each pair of adjacent blocks also yields a ratio, and
//     the quartiles of those ratios give the spread.
//   - Counts come from outside the engine where possible: file sizes, an instrumented file system,
//     /proc/self/io, /proc/self/fd and the runtime's allocation counter (LB2).
//   - Every result states its method, device and mode, and whether it met the requirement (LB3). A
//     meaningless result, such as a cold read on tmpfs, is marked void and never passes.
//   - Disk usage has a stated bound (LB4). Each row's files are removed before the next row starts.
package lstbench

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Limit is an upper or lower bound for a measured value.
type Limit struct {
	AtLeast bool // otherwise the value must be at most Value
	Below   bool // the value must be strictly below Value; ignored with AtLeast
	Value   float64
}

func most(v float64) *Limit  { return &Limit{Value: v} }
func below(v float64) *Limit { return &Limit{Value: v, Below: true} }
func least(v float64) *Limit { return &Limit{Value: v, AtLeast: true} }

// Reached reports whether v is within the limit.
func (l Limit) Reached(v float64) bool {
	switch {
	case l.AtLeast:
		return v >= l.Value
	case l.Below:
		return v < l.Value
	}
	return v <= l.Value
}

// String formats the limit as in the table of requirements, for example "≤ 1.2".
func (l Limit) String() string {
	sign := "≤ "
	if l.AtLeast {
		sign = "≥ "
	} else if l.Below {
		sign = "< "
	}
	return sign + strconv.FormatFloat(l.Value, 'g', -1, 64)
}

// MarshalText implements encoding.TextMarshaler.
func (l Limit) MarshalText() ([]byte, error) { return []byte(l.String()), nil }

// Verdicts of a result.
const (
	AimReached = "aim"     // meets the requirement and the aim, if there is one
	Reached    = "reached" // meets the requirement but not the aim
	Missed     = "missed"
	Printed    = "printed" // has no requirement
	Void       = "void"    // is meaningless on this system; the notes explain why
)

// Result is one measured value.
type Result struct {
	Row   string  `json:"row"`
	What  string  `json:"what"`
	Value float64 `json:"value"`
	Unit  string  `json:"unit"`
	Must  *Limit  `json:"must,omitempty"`
	Aim   *Limit  `json:"aim,omitempty"`
	// Low and High are the lower and upper quartiles of the measurements. For an exact count, both
	// equal Value.
	Low     float64  `json:"low"`
	High    float64  `json:"high"`
	Blocks  int      `json:"blocks"` // number of measurements; Value is their median
	Counted string   `json:"counted"`
	Device  string   `json:"device"`
	Mode    string   `json:"mode"`
	Notes   []string `json:"notes,omitempty"`
	Verdict string   `json:"verdict"`
}

// Note appends a formatted line to Notes.
func (r *Result) Note(format string, args ...any) {
	r.Notes = append(r.Notes, fmt.Sprintf(format, args...))
}

// Judge sets Verdict by comparing Value with Must and Aim. It does not change a Void verdict.
func (r *Result) Judge() {
	switch {
	case r.Verdict == Void:
	case r.Must == nil:
		r.Verdict = Printed
	case !r.Must.Reached(r.Value):
		r.Verdict = Missed
	case r.Aim != nil && !r.Aim.Reached(r.Value):
		r.Verdict = Reached
	default:
		r.Verdict = AimReached
	}
}

// Scale selects how much data the benchmarks use. Each result states the actual sizes.
type Scale int

// Small takes about a minute and 400 MB of disk space. Normal takes a few minutes and 2.5 GB. Large
// uses the sizes from the requirements, and takes up to an hour, 14 GB of disk space and 8 GB of
// memory.
const (
	Small Scale = iota
	Normal
	Large
)

// DiskBytes returns the approximate peak disk usage of a run.
func (s Scale) DiskBytes() int64 { return s.pick(400<<20, 2500<<20, 14<<30) }

func (s Scale) pick(small, normal, large int64) int64 {
	return [...]int64{small, normal, large}[s]
}

func (s Scale) of(small, normal, large int) int {
	return int(s.pick(int64(small), int64(normal), int64(large)))
}

// Config configures a benchmark run.
type Config struct {
	// Dir is the parent of the run's temporary directory. Empty means os.TempDir.
	Dir string
	// Rows lists the benchmarks to run; the function Rows returns the valid names. Empty means all.
	Rows  []string
	Scale Scale
	// Seed determines every random choice. 0 is a valid seed.
	Seed uint64
	// RecordBytes is the size of the records in the rows range-streams, refresh and open-young, and
	// of the values in get-kv, where it is at most 8 KiB. 0 means 128 bytes and 1 KiB.
	RecordBytes int
	// ChildArgs are the command-line arguments that make this program call Child.
	ChildArgs []string
	// Progress, if not nil, is called at the start of each row and each block. If it returns an
	// error, the run stops.
	Progress func(row string, done, total int) error
}

type rowFunc func(r *run) ([]Result, error)

type rowEntry struct {
	name string
	fn   rowFunc
}

var table = []rowEntry{
	{"index-dense", indexDense},
	{"index-streams", indexStreams},
	{"space-steady", spaceSteady},
	{"space-keyvalue", spaceKeyValue},
	{"space-held", held},
	{"append-raw", appendRaw},
	{"append-parts", appendParts},
	{"append-streams", appendStreams},
	{"forced-direct", forcedDirect},
	{"read-cached", readCached},
	{"read-cold", readCold},
	{"range-nodes", rangeNodes},
	{"range-streams", rangeStreams},
	{"refresh", refresh},
	{"get-kv", getKV},
	{"stat", statTime},
	{"recovery", recovery},
	{"open-size", openSize},
	{"open-streams", openStreams},
	{"open-young", openYoung},
	{"drop-reads", dropReads},
	{"drop-carry", dropCarry},
	{"commit-tail", commitTail},
	{"descriptors", descriptors},
	{"allocations", allocations},
}

// Rows returns the names of all benchmarks, in the order in which they run.
func Rows() []string {
	names := make([]string, len(table))
	for i, e := range table {
		names[i] = e.name
	}
	return names
}

// ErrRow means that Config.Rows contains an unknown name.
var ErrRow = errors.New("lstbench: no such row")

// run is one run of the benchmark.
type run struct {
	Config
	device string
	row    string
	dirs   int
}

func (r *run) progress(done, total int) error {
	if r.Progress == nil {
		return nil
	}
	return r.Progress(r.row, done, total)
}

// dir returns a new path in the run's directory.
func (r *run) dir() string {
	r.dirs++
	return filepath.Join(r.Dir, fmt.Sprintf("%s-%d", r.row, r.dirs))
}

// Run runs the selected benchmarks. If the callback is not nil, it receives every result as soon as
// it is available. On error, Run stops and returns the results so far together with the error.
func Run(c Config, each func(Result)) ([]Result, error) {
	for _, name := range c.Rows {
		if !slices.Contains(Rows(), name) {
			return nil, fmt.Errorf("%w: %q; the rows are %s", ErrRow, name, strings.Join(Rows(), ", "))
		}
	}
	if c.Scale < Small || c.Scale > Large {
		return nil, fmt.Errorf("lstbench: unknown scale %d", c.Scale)
	}
	if c.RecordBytes < 0 || c.RecordBytes > maxRecordBytes {
		return nil, fmt.Errorf("lstbench: records of %d bytes; the size must be from 1 to %d", c.RecordBytes,
			maxRecordBytes)
	}
	dir, err := os.MkdirTemp(c.Dir, "lstbench-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	c.Dir = dir
	r := &run{Config: c, device: DeviceOf(dir)}
	var all []Result
	for _, e := range table {
		if len(c.Rows) > 0 && !slices.Contains(c.Rows, e.name) {
			continue
		}
		r.row = e.name
		if err := r.progress(0, 0); err != nil {
			return all, err
		}
		results, err := e.fn(r)
		for _, res := range results {
			if res.Row == "" {
				res.Row = e.name
			}
			if res.Device == "" {
				res.Device = r.device
			}
			res.Judge()
			all = append(all, res)
			if each != nil {
				each(res)
			}
		}
		if err != nil {
			return all, fmt.Errorf("lstbench: row %s: %w", e.name, err)
		}
		if err := removeContents(dir); err != nil {
			return all, err
		}
	}
	return all, nil
}

func removeContents(dir string) error {
	names, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, n := range names {
		if err := os.RemoveAll(filepath.Join(dir, n.Name())); err != nil {
			return err
		}
	}
	return nil
}

// since returns the elapsed time in seconds, never 0.
func since(begin time.Time) float64 { return max(time.Since(begin).Seconds(), 1e-9) }
