//go:build !nopg

package pgcmd

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres"
	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/cli"
)

const pgProtectLong = `Wait for a streaming receiver, and then add it to synchronous_standby_names with ALTER
SYSTEM. Commits also go on waiting for the standbys that they waited for before. If the
server's synchronous_commit is off or local, the command sets it to on. Connect as a
superuser, and list every server that can become the primary. You may repeat the command.

From then on, commits wait whenever no receiver runs or the log has no quorum.

Under Patroni, or where ALTER SYSTEM is off, the command prints the step for you to take.
It does the same for a role, a database or a subscription whose commits do not wait. It
exits with 0 only if nothing remains to be done, and otherwise with 9.`

func pgProtect(o *pgOptions) *cobra.Command {
	var config postgres.ProtectConfig
	var asJSON bool
	cmd := &cobra.Command{
		Use:     "protect [DSN]",
		Short:   "Make the server's commits wait for the log",
		Long:    pgProtectLong,
		Example: `  btrlog pg protect 'host=db1,db2 user=postgres'`,
	}
	source := o.source(cmd)
	cmd.Flags().DurationVar(&config.Patience, "wait", postgres.DefaultPatience, "maximum wait for a receiver")
	cli.RefuseZero(cmd.Flags(), "slot", "name", "wait")
	cli.JSONFlag(cmd, &asJSON, "one JSON object")
	cmd.RunE = o.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, _ []string) error {
		config.Source = *source
		config.Waiting = func(subject string) { _, _ = fmt.Fprintln(cmd.ErrOrStderr(), "waiting for", subject) }
		result, err := postgres.Protect(ctx, client, config)
		if err != nil {
			_, _ = io.WriteString(cmd.ErrOrStderr(), changeLines(result))
			return err
		}
		switch {
		case asJSON:
			err = cli.PrintJSON(cmd.OutOrStdout(), result)
		case len(result.Findings) > 0:
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s%s\nThe server is NOT protected yet. "+
				"Take the steps above, and repeat this command.\n", changeLines(result), findingLines(result.Findings))
		default:
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "%sCommits wait for the log %s.\n%s", changeLines(result), o.log,
				cli.OrElse(len(result.Changes) > 0, "Take a base backup, so that a restored server waits too.\n", ""))
		}
		if err == nil && len(result.Findings) > 0 {
			return &cli.ExitError{Code: exitProblem}
		}
		return err
	})
	return cmd
}

func changeLines(result postgres.Protection) string {
	var b strings.Builder
	for _, c := range result.Changes {
		fmt.Fprintf(&b, "set %s = '%s' on %s\n", c.Setting, c.Value, c.Server)
	}
	return input.Escape(b.String())
}
