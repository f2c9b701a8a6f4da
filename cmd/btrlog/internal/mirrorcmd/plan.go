package mirrorcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/integrations/mirror"
	"github.com/btrlog/btrlog/internal/cli"
)

// planFlags adds the flags of the commands that plan first.
func (g *group) planFlags(cmd *cobra.Command) {
	cli.DryRunFlag(cmd, &g.dryRun)
	cli.JSONFlag(cmd, &g.asJSON, "the plan and the results as one JSON object")
}

// planned is one run of such a command.
type planned struct {
	cmd    *cobra.Command
	asJSON bool

	options mirror.Options
	plan    mirror.Plan
	failed  error // to print the plan
	begun   bool  // it has announced a step of the plan
}

// plan returns a run whose options show the plan as soon as it is known. That of a dry run is its
// result, so it goes to standard output.
func (g *group) plan(cmd *cobra.Command, logs []string) *planned {
	p := &planned{cmd: cmd, asJSON: g.asJSON, options: g.options(cmd, logs)}
	p.plan = mirror.Plan{Logs: []mirror.Planned{}, Notices: []string{}}
	p.options.Plan = func(plan mirror.Plan) {
		p.plan = plan
		switch {
		case g.dryRun && g.asJSON:
		case g.dryRun:
			p.failed = printPlan(cmd.OutOrStdout(), plan)
		default:
			_ = printPlan(cmd.ErrOrStderr(), plan) // a closed terminal is no reason to stop
		}
	}

	announce := p.options.Step
	p.options.Step = func(what string) {
		p.begun = len(p.plan.Logs) > 0 // a step before the plan only reads
		announce(what)
	}
	return p
}

func printPlan(w io.Writer, plan mirror.Plan) error {
	if len(plan.Logs) == 0 {
		return nil
	}
	rows := [][]string{{"LOG", "STATE", "ACTION", "MAY LOSE"}}
	var below strings.Builder
	for _, p := range plan.Logs {
		rows = append(rows, []string{p.Log, string(p.State), string(p.Action), cmp.Or(p.Loss, "nothing")})
		if p.Problem != "" {
			fmt.Fprintf(&below, "Log %s: %s.\n", p.Log, cli.OneLine(p.Problem))
		}
	}
	for _, notice := range plan.Notices {
		below.WriteString(cli.OneLine(notice) + "\n")
	}
	// Standard error is not buffered, and a table is written cell by cell.
	var table strings.Builder
	if err := cli.PrintRows(&table, rows); err != nil {
		return err
	}
	_, err := io.WriteString(w, table.String()+below.String())
	return err
}

func (p *planned) has(action mirror.Action) bool {
	return slices.ContainsFunc(p.plan.Logs, func(log mirror.Planned) bool { return log.Action == action })
}

func (p *planned) hasState(state mirror.State) bool {
	return slices.ContainsFunc(p.plan.Logs, func(log mirror.Planned) bool { return log.State == state })
}

// left returns the logs that the command goes on without.
func (p *planned) left() []mirror.Planned {
	return slices.DeleteFunc(slices.Clone(p.plan.Logs), func(log mirror.Planned) bool {
		return log.Action != mirror.ActionLeave
	})
}

// finish prints the results, as JSON or with the given function, and returns the command's error.
func finish[T any](p *planned, results []T, failure error, asText func(io.Writer) error) error {
	if p.begun {
		failure = cli.Halfway(failure)
	}

	out := p.cmd.OutOrStdout()
	if !p.asJSON {
		return errors.Join(failure, p.failed, asText(out))
	}
	report := struct {
		DryRun  bool        `json:"dry_run"`
		Plan    mirror.Plan `json:"plan"`
		Results []T         `json:"results"`
		Error   string      `json:"error,omitempty"`
	}{DryRun: p.options.DryRun, Plan: p.plan, Results: append([]T{}, results...)}
	if failure != nil {
		report.Error = cli.Message(failure)
	}
	return errors.Join(failure, cli.PrintJSON(out, report))
}

// say prints a last sentence.
func say(w io.Writer, sentence string) error {
	_, err := fmt.Fprintln(w, sentence)
	return err
}
