package world

import (
	"context"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/auth/authtest"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/memnet"
	"github.com/btrlog/btrlog/internal/testkit/violation"
)

// Oracle names a rule by which every run is judged.
type Oracle string

// The oracles.
const (
	// Durability: what was acknowledged stays readable and equal, unless somebody had consent.
	Durability Oracle = "durability"
	// Refusal: a refused command changes nothing.
	Refusal Oracle = "refusal"
	// Truth: what a command claims is true and complete.
	Truth Oracle = "truth"
	// Recovery: when the faults end, everything works again, and deleting returns all space.
	Recovery Oracle = "recovery"
	// OneWriter: no log has two writers.
	OneWriter Oracle = "one writer"
	// Isolation: a fault leaves the logs that it does not touch at work, and slow work still ends.
	Isolation Oracle = "isolation"
	// Mistake is no oracle: the script is mistyped, or the world could not be set up.
	Mistake Oracle = "the script cannot run"
)

// guardsData is false for the rules that only demand progress.
func (o Oracle) guardsData() bool { return o != Recovery && o != Isolation && o != Mistake }

// Failure is the first rule that a run has broken.
type Failure struct {
	Oracle Oracle
	Text   string
	// kind is the text without its particulars. A shrunk script must fail in the same way.
	kind string
}

func (f *Failure) Error() string {
	if f.Oracle.guardsData() {
		return violation.Errorf("%s: %s", f.Oracle, f.Text).Error()
	}
	return fmt.Sprintf("%s: %s", f.Oracle, f.Text)
}

// Result is the outcome of a run.
type Result struct {
	Failure *Failure // nil if all oracles are content
	// Trace has the steps with their times and outputs, and the warnings of all parts.
	Trace   string
	Samples Samples
	// moments is the number of moments that the last paused or killed command or daemon has had.
	moments int
	// decisive has those that precede a write with which that command has destroyed or kept
	// records.
	decisive []int
	// missedMoment means that the steps went on before that command had paused or ended.
	missedMoment bool
	steps        int // that have begun
	phases       int // of the end that have begun
}

// world is the state of one run. The steps run on one goroutine, which owns all fields that have no
// lock of their own.
type world struct {
	setup
	dir       string // for the few things that must be real files
	network   *memnet.Network
	ca        *authtest.CA // nil unless it is secure
	regions   []*region
	ledger    *ledger
	troubles  troubles
	snags     snags
	users     map[string]*user
	writers   []*writer // all that users have ever opened
	disasters []*region // those that still need a restore
	steps     int       // that have begun
	phases    int       // of the end that have begun
	calls     []*call
	programs  map[string]program
	// proxied is the command that reaches the buckets only through the nodes, while one runs.
	proxied atomic.Pointer[process]

	// ctx ends with the world, which then waits for background.
	ctx        context.Context
	background sync.WaitGroup

	mu        sync.Mutex
	began     time.Time
	failure   *Failure
	trace     strings.Builder
	processes []*process
	mirrors   []runningMirror // only the steps change it
	samples   Samples
	resumed   chan struct{} // closed and replaced by each resume
}

// Run runs a script, ends all faults, and checks that everything works again. The same script may
// take another course each time, because Go's scheduler decides what happens at the same instant.
func Run(t *testing.T, script Script) Result { return runUpTo(t, script, math.MaxInt) }

// runUpTo is like Run, but leaves out all but the first phases of the end.
func runUpTo(t *testing.T, script Script, phases int) (result Result) {
	if mistakes := script.mistakes(); len(mistakes) > 0 {
		return Result{Failure: &Failure{Oracle: Mistake, Text: strings.Join(mistakes, "\n")}}
	}
	dir, err := os.MkdirTemp(fastDirectory(), "btrlog-world-")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = os.RemoveAll(dir) }() // the result matters more
	w := &world{dir: dir, users: map[string]*user{}, programs: map[string]program{}}
	describe := func() string { return w.traced() + "\n" + script.String() }

	cluster.InBubble(t, describe, func(*testing.T) { w.run(script, phases) })
	result = Result{Failure: w.failure, Trace: w.traced(), Samples: w.samples, steps: w.steps, phases: w.phases}
	result.moments = w.snags.lastMoments()
	for _, c := range w.calls {
		if c.stopsAtMoment {
			result.moments = c.moments
			result.decisive = c.process.decisive
			result.missedMoment = c.missedMoment
		}
	}
	return result
}

// fastDirectory returns one in memory if there is one, because nodes sync their identity files.
func fastDirectory() string {
	const shared = "/dev/shm"
	probe, err := os.CreateTemp(shared, "btrlog-")
	if err != nil {
		return ""
	}
	_ = probe.Close()           // it is empty
	_ = os.Remove(probe.Name()) // so it may stay
	return shared
}

func (w *world) run(script Script, phases int) {
	ctx, end := context.WithCancel(context.Background())
	w.ctx = ctx
	w.began = time.Now()
	w.network = memnet.New()
	w.ledger = newLedger(w)
	w.resumed = make(chan struct{})
	defer w.tearDown(end)
	defer w.reportMalformed()

	w.setup = parseSetup(parseLine(script[0]))
	w.network.SetLag(w.networkLag)
	w.build()
	stopSamples := w.sampleLag()
	for _, step := range script[1:] {
		if w.failed() {
			return
		}
		w.steps++
		w.note("> %s", step)
		w.step(parseLine(step))
	}
	stopSamples()
	w.settle(phases)
}

func (w *world) step(l line) {
	a, _ := findAction(l.word(0)) // Script.mistakes has looked for it
	a.run(w, l.after(1))
}

func (w *world) reportMalformed() {
	switch problem := recover().(type) {
	case nil:
	case malformed:
		w.fail(Mistake, "%s", problem)
	default:
		panic(problem)
	}
}

// tearDown ends all goroutines. One that stays makes package synctest panic, which shows the leak.
func (w *world) tearDown(end func()) {
	end()
	w.resume()
	for _, r := range w.regions {
		for _, m := range r.machines {
			m.thaw()
		}
	}
	w.network.SetCuts(noCuts)
	w.mu.Lock()
	processes := w.processes
	w.mu.Unlock()
	for _, p := range processes {
		p.kill()
	}
	w.background.Wait()
	<-time.After(time.Hour) // for the last timers, such as those of idle connections
}

// fail notes that a rule is broken. The run ends after the present step.
func (w *world) fail(oracle Oracle, format string, args ...any) {
	f := &Failure{Oracle: oracle, Text: fmt.Sprintf(format, args...), kind: format}
	if w.failed() || w.ctx.Err() != nil {
		return
	}
	w.note("FAILED: %v", f)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.failure == nil {
		w.failure = f
	}
}

func (w *world) failed() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.failure != nil
}

// note adds a line to the trace, which ends with the first failure.
func (w *world) note(format string, args ...any) {
	const longest = 600
	text := strings.TrimSpace(fmt.Sprintf(format, args...))
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.failure == nil && w.ctx.Err() == nil {
		fmt.Fprintf(&w.trace, "%9.3f %.*s\n", time.Since(w.began).Seconds(), longest, text)
	}
}

func (w *world) traced() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.trace.String()
}

// path returns the name of a real file that ends with the world.
func (w *world) path(parts ...string) string { return filepath.Join(w.dir, filepath.Join(parts...)) }

func (w *world) sleep(d time.Duration) { awaits(w.ctx.Done(), d) }

// awaits reports whether something ends within a time.
func awaits(done <-chan struct{}, limit time.Duration) bool {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-done:
		return true
	case <-timer.C:
		return false
	}
}

// eventually repeats an attempt until it succeeds, and returns its last error after the limit. It
// is for rules that demand progress. An attempt that sees wrong data must fail the run itself,
// because the next one may see the right data.
func (w *world) eventually(limit time.Duration, attempt func() error) error {
	deadline := time.Now().Add(limit)
	for pause := time.Second / 4; ; pause = min(2*pause, 15*time.Second) {
		err := attempt()
		if err == nil || time.Now().After(deadline) || w.failed() {
			return err
		}
		w.sleep(pause)
	}
}

// aside runs f beside the steps, and returns a channel that closes when it has ended.
func (w *world) aside(f func()) <-chan struct{} {
	done := make(chan struct{})
	w.background.Go(func() {
		defer close(done)
		defer w.reportMalformed()
		f()
	})
	return done
}

// nextResume returns the channel for which whatever is paused now must wait.
func (w *world) nextResume() <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.resumed
}

func (w *world) resume() {
	w.mu.Lock()
	defer w.mu.Unlock()
	close(w.resumed)
	w.resumed = make(chan struct{})
}
