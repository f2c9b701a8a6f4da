package sim

import (
	"errors"
	"flag"
	"testing"
)

var (
	failings     = flag.Int("failings", 12, "seeds of the world of failing opens")
	failingsFrom = flag.Uint64("failings-from", 1, "the first of those seeds")
)

func TestFailedOpensLeaveNothingBehind(t *testing.T) {
	var failed int
	for seed := *failingsFrom; seed < *failingsFrom+uint64(*failings); seed++ {
		o := runSeed(seed, Mutant{focus: failingOpens}, false)
		if o.failure != nil {
			t.Errorf("seed %d: %v", seed, o.failure)
		}
		failed += o.counters.OpensFailed
	}
	if failed < 20**failings {
		t.Errorf("only %d opens have failed", failed)
	}
}

// In these seeds, a node that the log needs has a damaged record in its uncommitted tail.
func TestADamagedTailDoesNotPinTheRepairsOfFailedOpens(t *testing.T) {
	for _, seed := range []uint64{700756, 700933} {
		if o := runSeed(seed, Mutant{focus: failingOpens}, false); o.failure != nil {
			t.Errorf("seed %d: %v", seed, o.failure)
		}
	}
}

func TestALogOpensAfterAThousandFailedOpens(t *testing.T) {
	thousand := &focus{name: "thousand-opens", adjust: func(p *params) {
		p.letOpensFail()
		p.faults = nil
		p.netLoss = 0
		p.chaos = 200 * second
	}}
	thousand.plot = func(a *writerActor) {
		w := a.world
		if !a.takeOver() {
			t.Error("the log does not open at first")
			return
		}
		// With one node, nothing commits, so the tail stays as long as the window.
		a.cutOff(w.nodes[1:]...)
		for range w.params.window {
			data := makePayload(a.rng.Uint64(), 0, 1, w.params.maxRecord)
			if lsn, err := a.writer.Append(w.now, data); err == nil {
				a.assigned(lsn, data)
			}
		}
		a.pump(w.now + 100*millisecond)

		a.cutOff()
		for range 1000 {
			o := openOptions{timeout: 4 * second, breakOff: &breakOff{repairs: 100 * w.params.window}}
			if _, err := a.open(a.log, o); !errors.Is(err, errBrokenOff) {
				w.fail("P18", "an open does not get through its repair: %v", err)
				return
			}
			a.checkSpareCopies()
		}
		if err := a.openLog(openOptions{timeout: 4 * second}); err != nil {
			w.fail("P18", "the next open fails: %v", err)
		}
		w.over = true
	}

	o := runSeed(3, Mutant{focus: thousand}, false)
	if o.failure != nil {
		t.Fatal(o.failure)
	}
	if o.counters.OpensFailed < 1000 || o.counters.Repaired < 16 {
		t.Errorf("%d opens have failed, and %d records were repaired", o.counters.OpensFailed, o.counters.Repaired)
	}
}
