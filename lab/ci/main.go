// Command ci runs the project's checks. The tables in stages.go, release.go and extra.go declare
// each stage once, and each adapter declares its own in ci/stages.json. race.go adds one for each
// module, and fuzz.go one for each fuzz target. "make test", "make check", .ci/run and the hosted
// workflows all select their stages from those.
//
// Call it through .ci/checks, which builds it and starts it in the root of the checkout.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

const usage = `Usage: .ci/checks COMMAND

  list            shows the stages
  run STAGE...    runs these stages, and fails if the machine lacks what one needs
  GROUP...        runs the stages of these groups, one group after the other: quick is "make test",
                  short is the rest of .ci/run, long is the rest of "make check-all", and nightly
                  and final are the rest of "make release-check"; extra is in none of them
  due             shows the stages of both tiers that have not passed with their present inputs
  changed [BASE]  runs those stages; with BASE, only the ones that the changes since that commit touch
  complete GROUP...
                  runs the stages of these groups that are due, and fails if any is due afterwards
  fuzz TIME FILES runs each fuzz target whose file matches a regular expression
  soak            runs fresh seeds and the fuzzers until it is stopped, and keeps what fails
  prepare STAGE   installs what a stage needs
  matrix GROUP... prints the names of the stages in these groups, as JSON
  test DIR PACKAGE... FLAG...
                  runs "go test" in a directory, and gives up to three failed tests a second run
  test-changed BASE FLAG...
                  does the same for the tests that are new or changed since a commit

LIMITS=3 in the environment triples the time limits, for a slow or busy machine.
SECOND_RUN=0 makes the first failure of a test count.
`

// errUsage ends the program with exit code 2.
var errUsage = errors.New("unknown command or wrong arguments")

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	err := execute(ctx, os.Args[1:])
	stop()
	if errors.Is(err, errUsage) {
		fmt.Fprint(os.Stderr, usage)
		os.Exit(2)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "checks:", err)
		os.Exit(1)
	}
}

func execute(ctx context.Context, args []string) error {
	if len(args) == 0 {
		return errUsage
	}
	verb := args[0]
	args = args[1:]
	if verb == "test" && len(args) > 1 { // the stages call this often, and it needs no tree
		return newGoTest(args).run(ctx)
	}

	t, err := readTree(os.DirFS("."))
	if err != nil {
		return err
	}
	r, err := newRunner(t)
	if err != nil {
		return err
	}
	stages := t.stages()
	bothTiers := inGroups(stages, quick, short, long)

	switch {
	case verb == "list" && len(args) == 0:
		list(os.Stdout, stages)
		return nil
	case verb == "run" && len(args) > 0:
		chosen, err := named(stages, args)
		if err != nil {
			return err
		}
		r.strict = true
		return r.runAll(ctx, chosen)
	case areGroups(verb) && areGroups(args...):
		return r.runGroups(ctx, inGroups(stages, append(args, verb)...))
	case verb == "due" && len(args) == 0:
		_, err := r.reportDue(ctx, bothTiers)
		return err
	case verb == "changed" && len(args) <= 1:
		return r.check(ctx, bothTiers, strings.Join(args, ""))
	case verb == "complete" && len(args) > 0 && areGroups(args...):
		return r.complete(ctx, inGroups(stages, args...))
	case verb == "fuzz" && len(args) == 2:
		return r.fuzz(ctx, t, args[0], args[1])
	case verb == "soak" && len(args) == 0:
		r.logs = soakLogs
		return r.soak(ctx, seededJobs, t.fuzzTargets())
	case verb == "prepare" && len(args) == 1:
		chosen, err := named(stages, args)
		if err != nil {
			return err
		}
		return r.machine.provide(ctx, chosen[0].needs)
	case verb == "matrix" && len(args) > 0:
		return json.NewEncoder(os.Stdout).Encode(names(inGroups(stages, args...)))
	case verb == "test-changed" && len(args) > 0:
		return testChanged(ctx, t, args[0], args[1:])
	}
	return errUsage
}

func newRunner(t *tree) (*runner, error) {
	r := &runner{
		out:      os.Stdout,
		logs:     ".cache/stages.d",
		patience: 1,
		machine:  &machine{installer: ".ci/debian"},
		record:   &record{dir: ".cache/passed", tree: t},
	}
	if text := os.Getenv("LIMITS"); text != "" {
		factor, err := strconv.Atoi(text)
		if err != nil || factor < 1 {
			return nil, fmt.Errorf("LIMITS is %q; it must be a whole number of at least 1", text)
		}
		r.patience = factor
	}
	return r, nil
}

// runGroups runs each group to its end before the next begins, also after a failure. So no stage in
// the background competes with the tests of an earlier group.
func (r *runner) runGroups(ctx context.Context, chosen []stage) error {
	var failures []error
	for _, group := range groups {
		if members := inGroups(chosen, group); len(members) > 0 {
			failures = append(failures, r.runAll(ctx, members))
		}
	}
	return errors.Join(failures...)
}

func areGroups(words ...string) bool {
	return !slices.ContainsFunc(words, func(word string) bool { return !slices.Contains(groups, word) })
}

// named returns the stages with the given names, in the order of those names.
func named(table []stage, wanted []string) ([]stage, error) {
	var chosen []stage
	for _, name := range wanted {
		i := slices.Index(names(table), name)
		if i < 0 {
			return nil, fmt.Errorf(`there is no stage %q; ".ci/checks list" shows them`, name)
		}
		chosen = append(chosen, table[i])
	}
	return chosen, nil
}

func inGroups(table []stage, wanted ...string) []stage {
	var chosen []stage
	for _, s := range table {
		if slices.Contains(wanted, s.group) {
			chosen = append(chosen, s)
		}
	}
	return chosen
}

func names(table []stage) []string {
	var all []string
	for _, s := range table {
		all = append(all, s.name)
	}
	return all
}

func list(out io.Writer, table []stage) {
	const row = "%-18s %-8s %s\n"
	say(out, row, "STAGE", "GROUP", "COMMAND")
	for _, s := range table {
		say(out, row, s.name, s.group, strings.ReplaceAll(s.command, "\n", "\n"+strings.Repeat(" ", 28)))
	}
}

// say prints for a person. If that fails, there is nobody left to tell.
func say(out io.Writer, format string, args ...any) {
	_, _ = fmt.Fprintf(out, format, args...)
}
