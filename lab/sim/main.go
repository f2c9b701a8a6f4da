package sim

import (
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"runtime/debug"
	"strings"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lab/sim/explore"
)

const usage = `usage: btrlog sim run     [--seeds N] [--from S] [-v] [--json]
       btrlog sim mutants [--seeds N] [--from S] [--only NAMES] [--json]
       btrlog sim explore [--nodes N] [--quorum Q] [--writers W] [--records R]
                          [--crashes C] [--wipes X] [--reopens L] [--rules NAME] [--json]

run      simulates N seeds, starting at S. A violation is printed with its
         seed and parameters; -v adds a trace of all events.
mutants  breaks one rule at a time and searches for a seed that exposes the bug.
explore  visits every reachable state of a small cluster.
`

const noMutants = `btrlog sim: this build contains no mutants, so it cannot break a rule.
Run "make build-mutants" in the source tree, then repeat the command with bin/btrlog-mutants.
That program is compiled with the build tag btrlog_mutants and is for tests only.
`

// Main implements "btrlog sim", given the arguments after "sim". It returns the exit status: 0 if
// no rule was violated or every mutant was killed, 2 for a usage error, and 1 otherwise.
func Main(args []string, stdout, stderr io.Writer) int {
	if len(args) == 0 {
		fmt.Fprint(stderr, usage)
		return 2
	}
	if args[0] == "explore" {
		return mainExplore(args[1:], stdout, stderr)
	}
	f := flag.NewFlagSet("btrlog sim "+args[0], flag.ContinueOnError)
	f.SetOutput(stderr)
	seeds := f.Int("seeds", 1000, "number of seeds; for mutants, the limit per mutant")
	from := f.Uint64("from", 1, "first seed")
	verbose := f.Bool("v", false, "print the trace of a seed that fails")
	only := f.String("only", "", "comma-separated names of the mutants to try; all if empty")
	asJSON := f.Bool("json", false, "print one JSON document")
	if err := f.Parse(args[1:]); err != nil {
		return 2
	}
	if *seeds < 1 || f.NArg() > 0 {
		fmt.Fprint(stderr, usage)
		return 2
	}
	// A world is small but allocates heavily, so trade memory for speed.
	defer debug.SetGCPercent(debug.SetGCPercent(400))
	switch args[0] {
	case "run":
		return mainRun(Options{From: *from, Seeds: *seeds, Trace: *verbose}, *asJSON, stdout)
	case "mutants":
		for name := range strings.SplitSeq(*only, ",") {
			if _, ok := mutantNamed(name); !ok && *only != "" {
				fmt.Fprintf(stderr, "btrlog sim mutants: no mutant is called %q\n", name)
				return 2
			}
		}
		if !protocol.Mutations {
			fmt.Fprint(stderr, noMutants)
			return 2
		}
		return mainMutants(*from, *seeds, *only, *asJSON, stdout)
	}
	fmt.Fprint(stderr, usage)
	return 2
}

func mainRun(o Options, asJSON bool, stdout io.Writer) int {
	r := Run(o)
	if asJSON {
		writeJSON(stdout, r)
	} else {
		fmt.Fprintln(stdout, r.Text())
	}
	if !r.OK() {
		return 1
	}
	return 0
}

func mainExplore(args []string, stdout, stderr io.Writer) int {
	var o explore.Options
	f := flag.NewFlagSet("btrlog sim explore", flag.ContinueOnError)
	f.SetOutput(stderr)
	f.IntVar(&o.Nodes, "nodes", 3, "log nodes")
	f.IntVar(&o.Qw, "quorum", 2, "write quorum")
	f.IntVar(&o.Writers, "writers", 2, "how many writers open the log")
	f.IntVar(&o.Records, "records", 1, "how many records are appended")
	f.IntVar(&o.Crashes, "crashes", 1, "number of node crashes, each followed by a restart")
	f.IntVar(&o.Wipes, "wipes", 1, "how many disks are replaced by empty ones")
	f.BoolVar(&o.Tails, "tails", false, "request the tail together with the promise, as real clients do")
	f.BoolVar(&o.Forwarder, "forwarder", false, "one node forwards messages to the others in its zone")
	f.IntVar(&o.Damages, "damages", 0, "how many records on disks are damaged, 0 or 1")
	f.IntVar(&o.Reopens, "reopens", 0, "maximum number of opens in which a running writer reopens its own log")
	f.IntVar(&o.Maintains, "maintains", 0, "maximum number of opens that are maintenance")
	f.IntVar(&o.Flights, "flights", 0, "number of messages that a writer may have in flight; 0 means no limit")
	f.BoolVar(&o.Opened, "opened", false, "begin with a log that is open")
	f.IntVar(&o.MaxStates, "states", 0, "give up after this many states; 0 means no limit")
	f.BoolVar(&o.NoSymmetry, "no-symmetry", false, "distinguish states that differ only in the names of nodes")
	rules := f.String("rules", "", "a mutant's name: break that rule, and find the shortest path to a violation")
	asJSON := f.Bool("json", false, "print one JSON document")
	verbose := f.Bool("v", false, "report progress on standard error")
	if err := f.Parse(args); err != nil {
		return 2
	}
	if err := o.Check(); err != nil || f.NArg() > 0 {
		fmt.Fprintf(stderr, "btrlog sim explore: %v\n%s", err, usage)
		return 2
	}
	if *rules != "" {
		if !protocol.Mutations {
			fmt.Fprint(stderr, noMutants)
			return 2
		}
		m, ok := mutantNamed(*rules)
		if !ok || m.Rules == (protocol.Rules{}) {
			fmt.Fprintf(stderr, "btrlog sim explore: no mutant of the state machines is called %q\n", *rules)
			return 2
		}
		o.Rules = m.Rules
	}
	if *verbose {
		o.Progress = func(states, frontier, depth int) {
			fmt.Fprintf(stderr, "%d states, depth %d, %d states queued\n", states, depth, frontier)
		}
	}
	r := explore.Run(o)
	if *asJSON {
		writeJSON(stdout, r)
	} else {
		fmt.Fprint(stdout, r.Text(o))
	}
	if r.Rule != "" || !r.Exhausted {
		return 1
	}
	return 0
}

func mainMutants(from uint64, seeds int, only string, asJSON bool, stdout io.Writer) int {
	killed := 0
	verdicts := Mutants(from, seeds, only, func(v Verdict) {
		if v.Killed {
			killed++
		}
		if asJSON {
			return
		}
		if v.Killed && v.Explorer {
			fmt.Fprintf(stdout, "%-28s killed by %s, by the explorer, in %d steps, "+
				"after %d states (survived %d seeds): %s\n", v.Name, v.By, v.Steps, v.Events, v.Seeds, v.How)
		} else if v.Killed {
			where := ""
			if v.Focus != "" {
				where = " of the world " + v.Focus
			}
			fmt.Fprintf(stdout, "%-28s killed by %s, seed %d, after %d seeds%s, %d events: %s\n",
				v.Name, v.By, v.Seed, v.Seeds, where, v.Events, v.How)
		} else {
			fmt.Fprintf(stdout, "%-28s NOT KILLED in %d seeds (%s)\n", v.Name, v.Seeds, v.Breaks)
		}
	})
	if asJSON {
		writeJSON(stdout, struct {
			Mutants  int       `json:"mutants"`
			Killed   int       `json:"killed"`
			Verdicts []Verdict `json:"verdicts"`
		}{len(verdicts), killed, verdicts})
	} else {
		fmt.Fprintf(stdout, "mutants=%d killed=%d\n", len(verdicts), killed)
	}
	if killed < len(verdicts) {
		return 1
	}
	return 0
}

func writeJSON(w io.Writer, v any) {
	e := json.NewEncoder(w)
	e.SetIndent("", "  ")
	// Only the write can fail, and then there is nowhere to report the error.
	_ = e.Encode(v)
}
