package sim

import (
	"fmt"
	"path/filepath"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/lab/sim/simkit"
)

// Failure is the first violation of a run.
type Failure struct {
	Seed    uint64        `json:"seed"`
	Rule    string        `json:"rule"` // S1–S6, L1–L4, or the name of another check
	Message string        `json:"message"`
	At      time.Duration `json:"at"` // virtual time
	Params  string        `json:"params"`
	Trace   []byte        `json:"-"`
}

func (f *Failure) Error() string { return violation.Errorf("%s", f.describe()).Error() }

func (f *Failure) describe() string {
	return fmt.Sprintf("%s violated at %v: %s", f.Rule, f.At, f.Message)
}

// outcome is the result of one seed.
type outcome struct {
	failure  *Failure
	counters counters
	trace    []byte
	sum      uint64
}

// Time limits in a healed world, in virtual time. Exceeding one is a liveness violation.
const (
	openWithin    = 20 * second
	syncWithin    = 10 * second
	archiveWithin = 60 * second
)

// destroyWithin is the deadline of a deletion or a discard.
const destroyWithin = 8 * second

// maxEvents is far above what any run needs.
const maxEvents = 2_000_000

// runSeed creates a world, runs it under faults, heals it, and audits it.
func runSeed(seed uint64, m Mutant, verbose bool) (o outcome) {
	w := newWorld(seed, m, verbose)
	if w.params.logs >= 8 {
		w.counters.add(&w.counters.ManyLogs)
	}
	defer func() {
		if r := recover(); r != nil {
			w.fail("panic", "%v", r)
		}
		w.counters.Events = w.steps
		w.counters.VirtualMS = int(w.now / millisecond)
		o = outcome{failure: w.failure, counters: w.counters, sum: uint64(w.sum)}
		if w.trace != nil {
			w.traceDisks()
			o.trace = w.trace.Bytes()
			if o.failure != nil {
				o.failure.Trace = o.trace
			}
		}
		w.trace = nil
		for p := range w.procs {
			p.kill()
		}
	}()
	for _, l := range w.logs {
		w.startClients(l)
		if w.params.deletes {
			w.deleter(l)
		}
	}
	if m.focus != nil && m.focus.plot != nil {
		w.stage(m.focus.plot)
	}
	if w.params.crowded {
		w.startCrowd()
	}
	if w.params.flooded {
		w.startFlood()
	}
	if w.params.night {
		w.startNight()
	}
	if w.params.disks {
		w.startDiskTrouble()
	}
	w.nemesis()
	w.strays()
	w.twins()
	if w.params.clocks {
		w.clocks()
	}
	for range w.params.operators {
		w.operator()
	}
	failed := func() bool {
		if w.steps > maxEvents {
			w.fail("L0", "%d events in %s of virtual time: a process is spinning", w.steps, ms(w.now))
		}
		w.checkStatus()
		return w.failure != nil
	}
	if w.run(w.params.chaos, func() bool { return failed() || w.over }); w.failure != nil {
		return
	}
	if w.params.calm {
		w.counters.CalmPuts, w.counters.CalmDoubles = w.uploads.puts, w.uploads.useless
	}
	w.heal()
	if w.run(w.now+2*second, failed) {
		return
	}
	// A deletion or a discard that a busy writer has held up must not take the auditor's records.
	isDestroying := func(c *client) bool { return c.intent != nil && (c.intent.deletes || c.intent.discards) }
	w.run(w.now+2*destroyWithin, func() bool { return failed() || !slices.ContainsFunc(w.actors, isDestroying) })
	if w.failure == nil {
		w.audit(failed)
	}
	return
}

// traceDisks appends a checksum of every file to the trace, so that comparing two traces also
// compares the disks.
func (w *world) traceDisks() {
	for _, n := range w.nodes {
		files, err := n.disk.Mem.List(shardDir)
		if err != nil {
			w.tracef("disk of %s: %v", n.id, err)
			continue
		}
		for _, f := range files {
			b, err := n.disk.ReadFile(filepath.Join(shardDir, f))
			var sum simkit.Digest
			sum.Bytes(b)
			w.tracef("disk of %s: %s: %d bytes, %016x, %v", n.id, f, len(b), uint64(sum), err)
		}
	}
}

// heal ends all faults and starts every node. From then on, the system must recover by itself.
func (w *world) heal() {
	w.tracef("heal")
	w.healed = true
	if w.params.powerCutAtEnd {
		w.powerCutOfAll()
	}
	w.net.heal()
	w.store.heal()
	for _, n := range w.nodes {
		n.slow, n.noStore = 0, 0
		if n.state == nodeUp {
			n.planLater() // its planner's next turn may be far off
		}
		switch n.state {
		case nodeDown:
			n.restartIn(0)
		}
	}
}

// text formats the counters, sorted by name.
func (c *counters) text() string {
	t := c.table()
	keys := make([]string, 0, len(t))
	for k := range t {
		keys = append(keys, k)
	}
	sort.Strings(keys)
	var b strings.Builder
	for i, k := range keys {
		if i > 0 && i%6 == 0 {
			b.WriteByte('\n')
		} else if i > 0 {
			b.WriteByte(' ')
		}
		fmt.Fprintf(&b, "%s=%d", k, t[k])
	}
	return b.String()
}
