package sim

import (
	"bufio"
	"bytes"
	_ "embed"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"testing"
)

//go:embed seeds.txt
var seedsTxt string

// regressionSeeds are seeds that once found a bug.
func regressionSeeds(t *testing.T) []uint64 {
	t.Helper()
	var out []uint64
	for s := bufio.NewScanner(strings.NewReader(seedsTxt)); s.Scan(); {
		line, _, _ := strings.Cut(s.Text(), "#")
		if line = strings.TrimSpace(line); line == "" {
			continue
		}
		n, err := strconv.ParseUint(line, 10, 64)
		if err != nil {
			t.Fatalf("seeds.txt: %v", err)
		}
		out = append(out, n)
	}
	return out
}

func check(t *testing.T, seed uint64, sum *counters) {
	t.Helper()
	o := runSeed(seed, Mutant{}, false)
	if o.failure != nil {
		t.Errorf("seed %d: %v\n%s\nreplay: btrlog sim run --seeds 1 --from %d -v",
			seed, o.failure, o.failure.Params, seed)
	}
	sum.merge(&o.counters)
}

// TestSeeds runs the first seeds. Rare faults need more seeds, so "btrlog sim run" checks those.
func TestSeeds(t *testing.T) {
	var sum counters
	seeds := uint64(30)
	if raced {
		seeds = 5
	}
	for seed := uint64(1); seed <= seeds; seed++ {
		check(t, seed, &sum)
	}
	t.Log(sum.text())
	if raced {
		return
	}
	c := sum.table()
	for _, name := range required {
		if slices.Contains([]string{"DamagedSeen", "PartialActivations", "AppliedButUnknown", "TornWrites",
			"ManyLogs", "LogsDeleted", "KillsInPacking", "Scars", "Forwarded", "Fallbacks", "JudgedDown",
			"JudgedWell", "OverlappedWrites", "ReorderedWrites", "Resizes"}, name) {
			continue // rare; see also TestForwarders, TestAssessmentTellsTheTruth, TestResizes and overlap_test.go
		}
		if c[name] == 0 {
			t.Errorf("%s did not happen in 30 seeds", name)
		}
	}
}

func TestResizes(t *testing.T) {
	runWorld(t, &focus{name: "resizes", adjust: func(p *params) {
		p.nodes = 5
		p.drawMaintenance(derive(p.seed, "maintenance"))
		p.resizes = true
		p.faults = []weighted{{"power", 1}, {"isolate", 1}}
	}}, "Resizes")
}

// In this seed, a node verifies a member of a damaged pack, and deletes its source. If another
// node's merge replaced that pack meanwhile, the store would spoil the member.
func TestAMergeReplacesNoPack(t *testing.T) {
	if o := runSeed(8, Mutant{focus: rottenPacks}, false); o.failure != nil || o.counters.Rotten == 0 {
		t.Errorf("%d packs were damaged: %v", o.counters.Rotten, o.failure)
	}
}

func TestRegressionSeeds(t *testing.T) {
	var sum counters
	seeds := regressionSeeds(t)
	if raced {
		seeds = seeds[:1]
	}
	for _, seed := range seeds {
		check(t, seed, &sum)
	}
	if sum.Commits == 0 {
		t.Error("no seed committed anything")
	}
}

// TestSameSeedSameBytes runs seeds twice: every packet, every line of the trace, and every byte on
// every disk.
func TestSameSeedSameBytes(t *testing.T) {
	seeds := uint64(6)
	if raced {
		seeds = 1
	}
	for seed := uint64(1); seed <= seeds; seed++ {
		a, b := runSeed(seed, Mutant{}, true), runSeed(seed, Mutant{}, true)
		if a.sum != b.sum || !bytes.Equal(a.trace, b.trace) {
			i := 0
			for i < min(len(a.trace), len(b.trace)) && a.trace[i] == b.trace[i] {
				i++
			}
			t.Fatalf("seed %d went two ways, first at byte %d of the trace:\n%s",
				seed, i, a.trace[max(0, i-300):min(len(a.trace), i+200)])
		}
		quiet := runSeed(seed, Mutant{}, false)
		if quiet.sum != a.sum || quiet.counters != a.counters {
			t.Fatalf("seed %d goes another way when it is traced", seed)
		}
		if !strings.Contains(string(a.trace), "disk of n0: 0") {
			t.Fatalf("seed %d: the trace does not end with the disks", seed)
		}
	}
	// Run seeds concurrently, as the command does.
	n := 2 * int(seeds)
	one, two := Run(Options{From: 1, Seeds: n, Workers: 1}), Run(Options{From: 1, Seeds: n, Workers: 4})
	if one.Sum != two.Sum || one.text != two.text {
		t.Fatal("seeds that run beside each other go another way")
	}
	if a, b := Run(Options{From: 1, Seeds: 1}), Run(Options{From: 2, Seeds: 1}); a.Sum == b.Sum {
		t.Fatal("two seeds went the same way")
	}
}

func TestMain_usage(t *testing.T) {
	for _, args := range [][]string{nil, {"fly"}, {"run", "--seeds", "0"}, {"run", "x"}, {"run", "--no-such-flag"}} {
		var out, errs bytes.Buffer
		if code := Main(args, &out, &errs); code != 2 || errs.Len() == 0 {
			t.Errorf("sim %q: exit %d, %q", args, code, errs.String())
		}
	}
}

func TestMain_run(t *testing.T) {
	var out, errs bytes.Buffer
	if code := Main([]string{"run", "--seeds", "2", "--from", "5"}, &out, &errs); code != 0 {
		t.Fatalf("exit %d\n%s%s", code, out.String(), errs.String())
	}
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	if last := lines[len(lines)-1]; !strings.HasPrefix(last, "seeds=2 failed=0 ") {
		t.Fatalf("last line: %s", last)
	}
	out.Reset()
	if code := Main([]string{"run", "--seeds", "1", "--json"}, &out, &errs); code != 0 {
		t.Fatalf("exit %d\n%s", code, errs.String())
	}
	var r Report
	if err := json.Unmarshal(out.Bytes(), &r); err != nil || r.Seeds != 1 || r.Counters["Commits"] == 0 {
		t.Fatalf("%v: %s", err, out.String())
	}
}
