// Package simcmd implements 'btrlog sim'.
package simcmd

import (
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/lab/sim"
)

// Command returns the command 'btrlog sim'.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "sim",
		Short: "Run the seeded protocol simulator",
		Long: `Run the seeded protocol simulator. It runs the production code of nodes, writers and
readers with a simulated network, disk, object store and clock. It injects faults and
checks that no committed record is lost or forged. The same seed always produces exactly
the same run.

The exit code is 1 if an invariant was violated, and 0 otherwise.`,
	}
	cli.Group(cmd)
	cmd.AddCommand(
		simExplore(),
		simVerb("run", 200, "Run seeded simulations and check the results", simRunLong, `  btrlog sim run --seeds 1000
  btrlog sim run --from 4711 --seeds 1 -v     # one seed again, with its trace`),
		simVerb("mutants", 1000, "Break each protocol rule and check that the simulator notices", simMutantsLong,
			"  btrlog sim mutants\n  btrlog sim mutants --only no-repair,reply-before-commit"))
	return cmd
}

const simMutantsLong = `Break one protocol rule at a time, and search for a seed that detects the violation. This
shows that the checkers can catch bugs. Most mutants meet the workload of 'sim run'. For
rules that this workload rarely exercises, the command uses a small world whose faults make
the rule matter, or the explorer ('sim explore'). It fails if any mutant goes undetected.

Only a test build contains the mutants. Run 'make build-mutants' in the source tree, and use
bin/btrlog-mutants in place of btrlog.

The last line is mutants=N killed=N.`

const simRunLong = `Run one simulation per seed and check the results. Each violation is printed with its seed
and the parameters generated from that seed.

The output table shows event counts, summed over all seeds:

  requests          Appends, Opens, Tails, Trims
  injected faults   Kills, PowerCuts, Wipes, Partitioned, Duplicated
  protocol actions  Commits, Takeovers, Repaired, Copied, Archived, …

The last line reports the failed seeds, the missing events, and rates per second. An event
is missing if it was expected in a run of this size but never occurred.`

func simExplore() *cobra.Command {
	cmd := &cobra.Command{Use: "explore", Short: "Explore every state of a small cluster", Args: cli.NoArgs,
		Long: `Explore every reachable state of a small cluster, breadth first. The explorer runs the
real state machines of nodes, openers and writers. Its network can lose, duplicate and
reorder any number of messages. The explorer checks the record contents in each state and
prints a shortest path to any violation. States that differ only in node names count as
one.

"exhausted" means that every reachable state was visited. There is no depth limit. The
exit code is 0 if the search visited every state and found no violation.`,
		Example: `  btrlog sim explore
  btrlog sim explore --records 2 --crashes 1 --wipes 1 -v       # minutes
  btrlog sim explore --opened --records 2 --rules watermark-before-activate`}
	f := cmd.Flags()
	numbers := []string{
		"nodes", "quorum", "writers", "records", "crashes", "wipes", "damages", "reopens", "maintains", "flights",
		"states",
	}
	f.Int("nodes", 3, "number of log nodes")
	f.Int("quorum", 2, "write quorum")
	f.Int("writers", 2, "number of times the log is opened, each time by a different writer")
	f.Int("records", 1, "how many records are appended")
	f.Int("crashes", 1, "number of node crashes, each followed by a restart")
	f.Int("wipes", 1, "how many disks are replaced by empty ones")
	f.Int("damages", 0, "number of stored records that become unreadable, 0 or 1; each counts as a lost disk")
	f.Int("reopens", 0, "how many of the opens (see --writers) may be a running writer reopening its own log")
	f.Int("maintains", 0, "how many of the opens (see --writers) may be maintenance, which appends nothing")
	f.Int("flights", 0,
		"number of messages that a writer may have in flight before it delays new records; 0 means no limit")
	f.Int("states", 0, "give up after this many states; 0 means no limit")
	opened := f.Bool("opened", false, "begin with a log that is open and active on every node")
	tails := f.Bool("tails", false,
		"request the tail together with the promise, as real clients do; enlarges the search")
	forwarder := f.Bool("forwarder", false, "put all nodes but one into another zone, where one forwards to the others")
	symmetry := f.Bool("no-symmetry", false, "distinguish states that differ only in node names")
	rules := f.String("rules", "",
		"enable this mutant and find the shortest path to a violation (needs btrlog-mutants)")
	verbose := f.BoolP("verbose", "v", false, "show progress on standard error")
	var asJSON bool
	cli.JSONFlag(cmd, &asJSON, "the result as one JSON document")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		args := []string{
			"explore", fmt.Sprintf("-opened=%t", *opened), fmt.Sprintf("-tails=%t", *tails),
			fmt.Sprintf("-no-symmetry=%t", *symmetry), "-rules=" + *rules, fmt.Sprintf("-v=%t", *verbose),
			fmt.Sprintf("-json=%t", asJSON), fmt.Sprintf("-forwarder=%t", *forwarder),
		}
		for _, n := range numbers {
			args = append(args, fmt.Sprintf("-%s=%s", n, f.Lookup(n).Value))
		}
		if code := sim.Main(args, cmd.OutOrStdout(), cmd.ErrOrStderr()); code != cli.ExitOK {
			return &cli.ExitError{Code: code}
		}
		return nil
	}
	return cmd
}

func simVerb(verb string, seeds int, short, long, example string) *cobra.Command {
	var from uint64
	var only string
	var verbose, asJSON bool
	cmd := &cobra.Command{Use: verb, Short: short, Long: long, Example: example, Args: cli.NoArgs}
	f := cmd.Flags()
	f.IntVar(&seeds, "seeds", seeds, "number of seeds to run ('sim mutants' tries up to this many per mutant)")
	f.Uint64Var(&from, "from", 1, "first seed")
	if verb == "mutants" {
		f.StringVar(&only, "only", "", "comma-separated names of the mutants to try (default: all)")
	}
	f.BoolVarP(&verbose, "verbose", "v", false, "print the trace of a seed that fails")
	cli.JSONFlag(cmd, &asJSON, "the result as one JSON document")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if seeds < 1 {
			return cli.Usagef("--seeds is %d; at least 1 is needed", seeds)
		}
		if verb == "run" && !asJSON {
			fmt.Fprintln(cmd.OutOrStdout(), "counts of all seeds together; 'btrlog sim run --help' explains them")
		}
		// The simulator ignores clocks and signals and needs no cleanup, so just exit the process.
		stop := context.AfterFunc(cmd.Context(), func() {
			os.Exit(cli.Report(cmd.ErrOrStderr(), cmd, cli.ErrInterrupted))
		})
		defer stop()
		args := []string{
			verb, fmt.Sprintf("-seeds=%d", seeds), fmt.Sprintf("-from=%d", from), fmt.Sprintf("-v=%t", verbose),
			fmt.Sprintf("-json=%t", asJSON), "-only=" + strings.Join(input.List(only), ","),
		}
		if code := sim.Main(args, cmd.OutOrStdout(), cmd.ErrOrStderr()); code != cli.ExitOK {
			return &cli.ExitError{Code: code}
		}
		return nil
	}
	return cmd
}
