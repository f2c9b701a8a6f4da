package world

import (
	"math"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/memnet"
	"github.com/btrlog/btrlog/lab/loadgen"
)

// briefBench keeps a benchmark small. Appends take no time here, so the top rate is enormous.
const briefBench = "--for=2ms --rate=10000"

func benchFeatures() []feature {
	return []feature{{
		name: "benchmarks",
		rare: true,
		commands: []command{{
			path: "bench",
			generate: func(d *dice) string {
				return words(briefBench, d.maybe("--logs=2"), d.maybe(flag("only", d.pick("lone", "load", "top"))))
			},
			consent: func(line) []consent { return []consent{{act: erase, unused: true}} },
			judge:   judgeBench,
		}},
		sweeps: []sweep{{
			stage:      plainStage(""),
			line:       inEast(words("bench", briefBench, "--only=lone")),
			intrusions: [][]string{{"append alice east a --count=2"}},
		}},
	}}
}

func judgeBench(w *world, c *call) {
	judgeBenchLogs(w, c)
	if w.networkLag+w.diskLag == 0 || !w.calmSince(c.began) { // nothing has a known cause
		return
	}
	if c.code != 0 {
		w.fail(Truth, "%v", c.err())
	}
	judgeBenchFigures(w, c)
}

// judgeBenchLogs demands that the command has changed only its own logs, and that it names any that
// it has left. Only a fault excuses those.
func judgeBenchLogs(w *world, c *call) {
	w.ledger.mu.Lock()
	defer w.ledger.mu.Unlock()
	for _, made := range c.process.changes {
		if made.before != nil && !c.process.created(made.before.ID) {
			w.fail(Durability, "%s has changed the log %s, which is not its own", c.process.name, made.name)
		}
		if made.before != nil || made.region.bucket.record(made.name) == nil {
			continue
		}
		stem := strings.TrimRight(made.name, "0123456789")
		_, said, _ := strings.Cut(c.stderr.String(), "may be left") // every run begins by naming its logs
		if c.code == 0 || !strings.Contains(said, stem) || w.calmSince(c.began) && c.wasAlone() {
			w.fail(Truth, "%s has left the log %s", c.process.name, made.name)
		}
	}
}

// judgeBenchFigures compares a lone commit with what the world's network and disks take.
func judgeBenchFigures(w *world, c *call) {
	var report struct {
		Lone *struct {
			P50   float64 `json:"p50_us"`
			Split struct {
				Network float64 `json:"network_us"`
				Disk    float64 `json:"disk_us"`
				Cause   string
			}
		}
	}
	if !c.printed(&report) || report.Lone == nil {
		return
	}
	network := 2*memnet.Delay + w.networkLag
	cause := "network"
	if w.diskLag > network {
		cause = "disk"
	}
	near := func(us float64, want time.Duration) bool {
		return math.Abs(us-loadgen.Micros(want)) <= 0.05*loadgen.Micros(network+w.diskLag)
	}
	lone := report.Lone
	exact := near(lone.P50, network+w.diskLag) && near(lone.Split.Network, network) && near(lone.Split.Disk, w.diskLag)
	w.note("  %s: %+v", c.process.name, *lone)
	if lone.Split.Cause != cause || !exact && c.wasAlone() {
		w.fail(Truth, "%s reports %+v, but a round trip takes %v and a write %v",
			c.process.name, *lone, network, w.diskLag)
	}
}
