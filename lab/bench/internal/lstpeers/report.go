package lstpeers

import (
	"fmt"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/bench/peers"
	"github.com/btrlog/btrlog/lab/rig/result"
	"github.com/btrlog/btrlog/lab/rig/stats"
	"github.com/btrlog/btrlog/lst/lstbench"
)

type report struct {
	load.Machine
	Scale   string            `json:"scale"`
	Seed    uint64            `json:"seed"`
	Peers   string            `json:"peers"`
	Proofs  []peers.Proof     `json:"durability"`
	Results []lstbench.Result `json:"results"`
}

var peerModules = map[string]string{
	"github.com/cockroachdb/pebble/v2": "pebble", "go.etcd.io/bbolt": "bbolt",
	"github.com/dgraph-io/badger/v4": "badger", "github.com/tidwall/wal": "tidwall/wal",
	"github.com/hashicorp/raft-wal": "raft-wal",
}

// versions returns the linked versions of the other engines.
func versions() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "unknown"
	}
	var list []string
	for _, m := range info.Deps {
		if name := peerModules[m.Path]; name != "" {
			list = append(list, name+" "+m.Version)
		}
	}
	return strings.Join(list, ", ")
}

// headlines are the targets that the document shows even if they are reached. Each covers the
// results of a row whose descriptions contain the phrase.
var headlines = []struct{ row, phrase, label string }{
	{"append-raw", "", "time of an unforced append, relative to `write`"},
	{"forced-direct", "", "forced append in direct mode, relative to a raw direct synced write"},
	{"append-streams", "", "append rate with 10,000 streams, relative to one"},
	{"read-cached", "", "cached read, relative to `pread`"},
	{"read-cold", "", "cold read, relative to `pread`"},
	{"range-streams", "", "rate of `Range`, relative to one stream"},
	{"refresh", "", "`Refresh` with 10,000 streams, relative to an open"},
	{"peers-reopen", "", "open, first read and first append, relative to bbolt"},
	{"commit-tail", "", "p99 of a commit during index snapshots, relative to a control that writes as much"},
	{"recovery", "", "recovery after a kill, million records/s"},
	{"open-size", "bytes read", "bytes read to open a store of ten times the size, relative"},
	{"index-dense", "", "index bytes per record, one stream"},
	{"index-streams", "", "index bytes per record, 10,000 streams"},
	{"space-held", "bytes written", "write amplification, 10,000 keys overwritten 70 times"},
	{"space-held", "live data", "space amplification, 10,000 keys overwritten 70 times"},
	{"space-steady", "", "dead and index bytes, %"},
}

// variants names the results of each row that has several, in the order of their measurement.
var variants = map[string][]string{
	"peers-reopen":  {"buffered", "direct"},
	"range-streams": {"200 streams", "10,000"},
	"commit-tail":   {"disk", "tmpfs"},
	"space-steady":  {"under a disk budget", "with the caller's trims"},
}

func failed(x lstbench.Result) bool {
	return x.Verdict == lstbench.Missed || x.Verdict == lstbench.Void
}

func cell(x lstbench.Result) string {
	text := lstbench.Number(x.Value)
	if x.Blocks > 1 {
		text += fmt.Sprintf(" (%s–%s)", lstbench.Number(x.Low), lstbench.Number(x.High))
	}
	if failed(x) {
		text += ", **" + x.Verdict + "**"
	}
	return text
}

// shown returns the headlines, and every other target that is missed or void. Each has the
// description that the document gives it.
func (r *report) shown() (all []lstbench.Result) {
	rest := slices.DeleteFunc(slices.Clone(r.Results), func(x lstbench.Result) bool { return x.Must == nil })
	for _, h := range headlines {
		var covered []lstbench.Result
		rest = slices.DeleteFunc(rest, func(x lstbench.Result) bool {
			match := x.Row == h.row && strings.Contains(x.What, h.phrase)
			if match {
				covered = append(covered, x)
			}
			return match
		})
		for i, x := range covered {
			// If the results are not the expected ones, each describes itself.
			switch names := variants[h.row]; {
			case len(covered) == len(names):
				x.What = h.label + ": " + names[i]
			case len(covered) == 1:
				x.What = h.label
			}
			all = append(all, x)
		}
	}
	for _, x := range rest {
		if failed(x) {
			all = append(all, x)
		}
	}
	return all
}

func (r *report) targets() *stats.Table {
	t := stats.NewTable("what\tresult\ttarget")
	for _, x := range r.shown() {
		if x.Row == forcedRow || x.Row == unforcedRow {
			continue // the table of engines has its figure
		}
		t.Add("%s\t%s\t%s", x.What, cell(x), x.Must)
	}
	return t
}

// These rows compare lst with another engine.
const (
	forcedRow   = "peers-forced"
	unforcedRow = "peers-unforced"
)

// engines compares the append rates of lst and each other engine.
func (r *report) engines() *stats.Table {
	t := stats.NewTable("lst's rate relative to\tforced, 64 callers\tunforced, batches of 16\trecords lost to kill -9")
	for _, proof := range r.Proofs {
		rate := func(row string) string {
			for _, x := range r.Results {
				if x.Row == row && strings.HasSuffix(x.What, " "+proof.Engine) {
					return cell(x)
				}
			}
			return ""
		}
		lost := fmt.Sprint(proof.Lost)
		if !proof.Survives {
			lost += ", **does not survive**"
		}
		t.Add("%s\t%s\t%s\t%s", proof.Engine, rate(forcedRow), rate(unforcedRow), lost)
	}
	return t
}

// markdown returns the report's section of the document.
func (r *report) markdown() string {
	return fmt.Sprintf("The other engines are %s.\n\n%s\n%s", r.Peers, r.engines().Markdown(), r.targets().Markdown())
}

// result has a row for each miss. A void comparison is none: its two sides are not equally durable.
func (r *report) result() result.Result {
	var misses stats.Rows
	for _, x := range r.shown() {
		if x.Verdict == lstbench.Missed {
			misses = append(misses, &stats.Row{What: x.What, Value: x.Value, Must: x.Must.String(), Verdict: x.Verdict})
		}
	}
	return result.Result{Tables: map[string]string{"lst": r.markdown()}, Rows: misses}
}
