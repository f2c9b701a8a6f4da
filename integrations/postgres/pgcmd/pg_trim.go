//go:build !nopg

package pgcmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres"
	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/cli"
)

const pgTrimLong = `Remove old WAL for good, if another tool takes your base backups. Give --before the start
LSN of the oldest backup that you keep, or give --older-than more than that backup's age.
The command never removes WAL that a backup of 'btrlog pg backup' needs. If the first
WAL that stays is recent, the command waits until it is archived.`

func pgTrim(o *pgOptions) *cobra.Command {
	var limit postgres.TrimLimit
	var before string
	var dryRun bool
	cmd := &cobra.Command{
		Use:         "trim",
		Annotations: cli.Traits(cli.SuggestsList),
		Short:       "Remove the WAL before an LSN or an age",
		Long:        pgTrimLong,
		Example: `  btrlog pg trim --before 16/B3000028
  btrlog pg trim --older-than 360h`,
		Args: cobra.NoArgs,
		PreRunE: func(*cobra.Command, []string) (err error) {
			if before != "" {
				if limit.Before, err = postgres.ParseLSN(input.Unquote(before)); err != nil {
					return cli.Usagef("--before: %w", err)
				}
				if limit.Before == 0 {
					return cli.Usagef("--before is 0/0, which is PostgreSQL's way to say that it has no LSN")
				}
			}
			if (limit.Before == 0) == (limit.OlderThan == 0) || limit.OlderThan < 0 {
				return cli.Usagef("give either --before or a positive --older-than")
			}
			return nil
		},
		RunE: o.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, _ []string) error {
			if dryRun {
				return forecastTrim(ctx, cmd, client, o.log, limit)
			}
			trimmed := cli.ArchiveNotice(cmd.ErrOrStderr(), "the first WAL that stays")
			heldBack, err := postgres.Trim(ctx, client, o.log, limit)
			trimmed()
			if err != nil {
				return err
			}
			s, err := postgres.OpenSnapshot(ctx, client, o.log)
			if err != nil {
				return err
			}
			text := "The log has no WAL."
			if latest, _ := s.End(); latest != 0 {
				stored, _, err := s.Coverage(ctx, latest)
				if err != nil {
					return err
				} else if len(stored) > 0 {
					text = fmt.Sprintf("The log keeps the WAL from %v.", stored[0].Start)
				}
			}
			_, err = fmt.Fprintln(cmd.OutOrStdout(),
				text+cli.OrElse(heldBack, " A backup needs it; see 'btrlog pg backup --list'.", ""))
			return err
		}),
	}
	f := cmd.Flags()
	f.StringVar(&before, "before", "", "keep the WAL from the segment of this `LSN` on")
	f.DurationVar(&limit.OlderThan, "older-than", 0, "keep the WAL of this much time, such as 360h")
	cli.ForecastFlags(cmd, &dryRun)
	cli.RefuseZero(f, "before", "older-than")
	return cmd
}

func forecastTrim(
	ctx context.Context, cmd *cobra.Command, client *btrlog.Client, log string, limit postgres.TrimLimit,
) error {
	plan, err := postgres.PlanTrim(ctx, client, log, limit)
	if err != nil {
		return err
	}

	step := cli.Step{Action: "trim", Name: log, Records: plan.Records}
	why := cli.OrElse(plan.HeldBack, "; a backup needs what stays", "")
	if plan.Records == 0 {
		return cli.Forecast(cmd, step, "remove no WAL%s", why)
	}
	return cli.Forecast(cmd, step, "remove %s of log %s, and keep the WAL from %v or earlier%s",
		cli.Plural(int64(plan.Records), "record"), log, plan.Keeps, why)
}
