//go:build !nopg

package pgcmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres"
	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/admin"
)

func pgDoctor(o *pgOptions) *cobra.Command {
	var asJSON bool
	var patroni string
	cmd := &cobra.Command{
		Use:         "doctor [DSN]",
		Annotations: cli.Traits(cli.WarnsOfKeys),
		Short:       "Find the settings that could lose or block commits",
		Long: `Check the log, its backups and every server of the DSN, and print each finding with its
fix. Run the command on each receiver's host, with the receiver's DSN. It needs no
superuser, and changes nothing on the servers. With Patroni, give --patroni on each member,
because a server does not show which log Patroni's hooks name. If a hook or a server's
restore_command names a cluster, the command also checks that it is the log's home.

A finding has one of four severities:
  problem    commits can be lost, are blocked, or cannot be restored; the exit code is 9
  warning    a risk that you may decide to accept
  note       needs no action
  unchecked  the command could not find out`,
		Example: `  btrlog pg doctor 'host=db1,db2 user=btrlog'
  btrlog pg doctor --json | jq '.findings[] | select(.severity == "problem")'`,
	}
	source := o.source(cmd)
	cmd.Flags().StringVar(&patroni, "patroni", "",
		"check the hooks in a Patroni member's configuration `file`, or in a directory of such files")
	asynchronousFlag(cmd.Flags(), &source.Asynchronous)
	cmd.Flags().BoolVar(&source.OtherBackups, "other-backups", false,
		"another tool takes the base backups, so the log needs none of its own")
	cli.RefuseZero(cmd.Flags(), "patroni")
	cli.JSONFlag(cmd, &asJSON, "one JSON object")
	cmd.RunE = o.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, _ []string) error {
		var hooks []postgres.Finding
		if patroni != "" {
			var err error
			if hooks, err = postgres.CheckPatroni(patroni, source.Log); err != nil {
				return fmt.Errorf("--patroni: %w", err)
			}
		}
		findings, calls, err := postgres.DoctorAndCalls(ctx, client, *source)
		if err != nil {
			return err
		}
		if patroni != "" {
			findings = withHooks(findings, hooks)
			ofPatroni, _ := postgres.PatroniCalls(patroni) // the hooks' findings have the reason
			calls = append(calls, ofPatroni...)
		}
		findings = problemsFirst(findings, checkCalls(ctx, calls))
		var cluster []postgres.Finding
		for _, f := range admin.Diagnose(ctx, &o.Connection, client, source.Log) {
			cluster = append(cluster,
				postgres.Finding{Severity: postgres.Severity(f.Severity), Check: f.Check, Message: f.Message,
					Fix: f.Fix})
		}
		at := 0 // a log that is down explains the other problems, and comes before them
		for len(cluster) > 0 && cluster[0].Severity != postgres.Problem && at < len(findings) &&
			findings[at].Severity == postgres.Problem {
			at++
		}
		findings = slices.Insert(findings, at, cluster...)
		count := map[postgres.Severity]int64{}
		for _, f := range findings {
			count[f.Severity]++
		}
		problems, warnings := count[postgres.Problem], count[postgres.Warning]
		if asJSON {
			err = cli.PrintJSON(cmd.OutOrStdout(),
				map[string]any{"problems": problems, "warnings": warnings, "findings": findings})
		} else {
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s\n%s, %s\n",
				findingLines(findings), cli.Plural(problems, "problem"), cli.Plural(warnings, "warning"))
		}
		if err == nil && problems > 0 {
			return &cli.ExitError{Code: exitProblem}
		}
		return err
	})
	return cmd
}

// withHooks replaces the finding that the hooks are unchecked. Both lists begin with their
// problems.
func withHooks(findings, hooks []postgres.Finding) []postgres.Finding {
	findings = slices.DeleteFunc(findings, func(f postgres.Finding) bool {
		return f.Check == "hooks" && f.Severity == postgres.Unchecked
	})
	return problemsFirst(hooks, findings)
}

func problemsFirst(lists ...[]postgres.Finding) []postgres.Finding {
	var problems, others []postgres.Finding
	for _, f := range slices.Concat(lists...) {
		if f.Severity == postgres.Problem {
			problems = append(problems, f)
		} else {
			others = append(others, f)
		}
	}
	return append(problems, others...)
}

func findingLines(findings []postgres.Finding) string {
	var b strings.Builder
	for _, f := range findings {
		fmt.Fprintf(&b, "%-10s %s%s: %s\n", f.Severity, f.Check, cli.OrElse(f.Server != "", " on "+f.Server, ""),
			f.Message)
		if f.Fix != "" {
			fmt.Fprintf(&b, "%-10s fix: %s\n", "", f.Fix)
		}
	}
	return input.Escape(b.String())
}
