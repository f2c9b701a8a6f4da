// Package sim is a deterministic simulator of the whole system. It runs production code in a
// simulated environment that injects faults:
//
//   - The storage engine runs on a disk that loses unsynced data.
//   - The archive and the metadata use an object store that is slow, fails, and sometimes applies a
//     request without confirming it.
//   - The state machines exchange encoded packets over a network that loses, duplicates, delays and
//     reorders them.
//
// A run first draws its parameters from a seed (params.go). Writers and readers then run for some
// seconds of virtual time while faults are injected (nemesis.go). Next the world heals, which means
// that all faults end. Finally an auditor checks that every log makes progress, and reads each log
// back (audit.go). The safety checks use only the results that clients observed (check.go).
//
// The nodes run internal/shard, internal/shard/archiver and internal/archive/collect. Only two
// parts are specific to the simulator: the sockets, and the loop around the shard core.
//
// The same seed always produces the same run, byte for byte. To ensure this, only one event or
// coroutine (a proc) runs at a time (scheduler.go), and nothing may depend on the iteration order
// of a map. Because a proc can be suspended, production code that waits for the object store runs
// unchanged.
//
// A mutant breaks one rule on purpose, to prove that the checks would notice (mutants.go). Mutants
// need the build tag btrlog_mutants.
package sim

import (
	"cmp"
	"fmt"
	"runtime"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/btrlog/btrlog/lab/sim/simkit"
)

// Options configures Run.
type Options struct {
	From  uint64 // first seed
	Seeds int    // number of seeds
	// Mutant selects a rule to break. The zero value breaks none.
	Mutant Mutant
	// Trace, if set, records the events of each failing seed.
	Trace bool
	// Progress, if not nil, is called after each seed.
	Progress func(seed uint64, f *Failure)
	// Workers is how many seeds run concurrently; 0 means one per CPU. Seeds share no state, so the
	// report does not depend on this number.
	Workers int

	required int // overrides requiredSeeds if not zero
}

// Report is the result of Run.
type Report struct {
	From     uint64         `json:"from"`
	Seeds    int            `json:"seeds"`
	Failures []*Failure     `json:"failures,omitempty"`
	Counters map[string]int `json:"counters"`
	// Missing names the required counters that stayed zero. It is set only for runs of at least
	// requiredSeeds seeds.
	Missing []string `json:"missing,omitempty"`
	// Params describes the seed's parameters. It is set only for a run of one seed.
	Params  string        `json:"params,omitempty"`
	Elapsed time.Duration `json:"elapsed_ns"`
	CPU     time.Duration `json:"cpu_ns"` // used by the whole process during the run
	// Sum is a checksum of every packet and its time. The same seeds give the same sum on any
	// machine.
	Sum  uint64 `json:"sum"`
	text string
}

// requiredSeeds is the number of seeds within which every required event must occur.
const requiredSeeds = 100

// missing names the required counters that are zero. It returns nil if too few seeds were run.
func missing(counters map[string]int, seeds, enough int) (names []string) {
	for _, name := range required {
		if seeds >= enough && counters[name] == 0 {
			names = append(names, name)
		}
	}
	return names
}

// OK reports whether no rule was violated and every required event occurred.
func (r *Report) OK() bool { return len(r.Failures) == 0 && len(r.Missing) == 0 }

// Run runs a range of seeds. If o.Trace is set, it runs each failing seed again with tracing. If
// that second run differs from the first, the report says so.
func Run(o Options) *Report {
	start, cpu := time.Now(), simkit.CPUTime()
	r := &Report{From: o.From, Seeds: o.Seeds}
	var sum counters
	var bytes simkit.Digest
	inOrder(o.Workers, o.Seeds,
		func(i int) outcome { return runSeed(o.From+uint64(i), o.Mutant, false) }, func(i int, out outcome) bool {
			seed := o.From + uint64(i)
			sum.merge(&out.counters)
			bytes.Word(out.sum)
			if f := out.failure; f != nil {
				if o.Trace {
					again := runSeed(seed, o.Mutant, true)
					f.Trace = again.trace
					if again.sum != out.sum || again.failure == nil || again.failure.Message != f.Message {
						f.Message += " (and a second run of the seed differed: the simulator is not deterministic)"
					}
				}
				r.Failures = append(r.Failures, f)
			}
			if o.Progress != nil {
				o.Progress(seed, out.failure)
			}
			return true
		})
	r.Sum = uint64(bytes)
	r.Counters, r.text = sum.table(), sum.text()
	if o.Seeds == 1 {
		r.Params = draw(o.From).String()
	}
	r.Missing = missing(r.Counters, o.Seeds, cmp.Or(o.required, requiredSeeds))
	r.Elapsed, r.CPU = time.Since(start), simkit.CPUTime()-cpu
	return r
}

// inOrder runs work(0) to work(n−1) concurrently. It passes the results in order to the "use"
// callback, on the calling goroutine, until that callback returns false. Only a few results are
// buffered.
func inOrder[T any](workers, n int, work func(i int) T, use func(i int, result T) bool) {
	if workers <= 0 {
		workers = runtime.GOMAXPROCS(0)
	}
	results := make(chan chan T, workers-1)
	stop := make(chan struct{})
	go func() {
		defer close(results)
		for i := range n {
			result := make(chan T, 1)
			select {
			case results <- result:
			case <-stop:
				return
			}
			go func() { result <- work(i) }()
		}
	}()
	defer close(stop)
	i := 0
	for result := range results {
		if !use(i, <-result) {
			return
		}
		i++
	}
}

// Mutants tries to kill each mutant with at most n seeds, and returns the verdicts in order. To try
// specific mutants, pass their names, separated by commas, in the argument named "only".
func Mutants(from uint64, n int, only string, each func(Verdict)) []Verdict {
	var out []Verdict
	for _, m := range mutants() {
		if only != "" && !slices.Contains(strings.Split(only, ","), m.Name) {
			continue
		}
		v := hunt(m, from, n)
		if each != nil {
			each(v)
		}
		out = append(out, v)
	}
	return out
}

// Summary returns the last line of the report.
func (r *Report) Summary() string {
	s := max(r.CPU.Seconds(), 1e-3)
	return fmt.Sprintf("seeds=%d failed=%d missing=%d commits=%d takeovers=%d faults=%d; per CPU-second: "+
		"commits=%.0f takeovers=%.0f faults=%.0f; cpu=%.1fs elapsed=%.1fs sum=%016x",
		r.Seeds, len(r.Failures), len(r.Missing), r.Counters["Commits"], r.Counters["Takeovers"], r.faults(),
		float64(r.Counters["Commits"])/s, float64(r.Counters["Takeovers"])/s, float64(r.faults())/s, s,
		r.Elapsed.Seconds(), r.Sum)
}

// faults returns the number of injected faults, not counting lost and duplicated packets.
func (r *Report) faults() int {
	n := 0
	for _, k := range []string{
		"PowerCuts", "Kills", "Wipes", "Damages", "ClientCrashes", "Zombies", "AppliedButUnknown", "HiddenRetries",
	} {
		n += r.Counters[k]
	}
	return n
}

// Text formats the report for a terminal.
func (r *Report) Text() string {
	var b strings.Builder
	for _, f := range r.Failures {
		fmt.Fprintf(&b, "seed %d: %v\n%s\n", f.Seed, f.describe(), f.Params)
		b.Write(f.Trace)
	}
	if len(r.Failures) == 0 && r.Params != "" {
		b.WriteString(r.Params)
		b.WriteByte('\n')
	}
	b.WriteString(r.text)
	b.WriteByte('\n')
	if len(r.Missing) > 0 {
		sort.Strings(r.Missing)
		fmt.Fprintf(&b, "never happened: %s\n", strings.Join(r.Missing, ", "))
	}
	b.WriteString(r.Summary())
	return b.String()
}
