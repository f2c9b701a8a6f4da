package logcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
)

const discardLong = `Give up the last records of a log, from one LSN on. Use this if a program or a mistyped
command has appended to another program's log, which now refuses to start. The records are
then treated like an accepted loss, which the log's own program passes.

Without --yes, the command only shows the first records, and 'btrlog log cat' shows all.
Check that none is from the log's own program, or from a newer release of it. Discarding
fences the log's writer, and cannot be undone. A hold that keeps one of the records refuses
it. To prevent the next stray append, see 'btrlog log mark'.`

// shownRecords and shownBytes limit what the prompt shows.
const shownRecords, shownBytes = 5, 48

func logDiscard(c *cli.Connection) *cobra.Command {
	var from uint64
	var sure, dryRun bool
	var despite cli.Despite
	var as override
	cmd := &cobra.Command{
		Use:   "discard NAME",
		Short: "Give up records that were appended to a log by mistake",
		Long:  discardLong,
		Example: `  btrlog log discard --from 1042 orders          # shows the records
  btrlog log discard --from 1042 --yes orders`,
		Args: cli.OneArg("the log's name"), ValidArgsFunction: c.CompleteName,
	}
	cmd.Flags().Uint64Var(&from, "from", 0, "`LSN` of the first record to give up; required")
	cmd.Flags().BoolVar(&sure, "yes", false, "confirm that these records are lost")
	cli.RefuseZero(cmd.Flags(), "from")
	as.flag(cmd)
	despite.Flag(cmd, "lift a `check`: holds gives up records that a hold keeps", "holds")
	cli.ForecastFlags(cmd, &dryRun)
	run := c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		if sure || dryRun {
			if err := client.CheckRights(ctx, args[0], btrlog.RightAppend|btrlog.RightTrim); err != nil {
				return err
			}
		}
		reader, err := client.AcceptingLag().OpenReader(ctx, args[0])
		if err != nil {
			return err
		}
		tail, err := reader.Tail(ctx)
		if err != nil {
			return err
		}
		end := btrlog.LostRange{From: btrlog.LSN(from), To: tail, Skipped: true}
		if end.From > tail {
			return cli.Usagef("log %s ends at LSN %d, so there is nothing to discard", args[0], tail)
		}
		info := reader.Info()
		if !sure && !dryRun {
			confirm := "--yes"
			if info.Mark.Kind != "" {
				confirm = fmt.Sprintf("--yes and --as %s; but only a program of the kind %v can have appended them, "+
					"unless they are older than that mark", info.Mark.Kind, info.Mark)
			}
			if holds := info.HoldsThrough(end.To); len(holds) > 0 && despite.Lifted == 0 {
				confirm = fmt.Sprintf("--despite holds (for %s) and %s", strings.Join(holds, ", "), confirm)
			}
			return cli.Usagef("nothing was discarded: %s of log %s would be lost%s; to confirm, repeat the command "+
				"with %s", cli.LSNRange(end.From, end.To), args[0], preview(ctx, reader, end), confirm)
		}
		err = as.client(client).DiscardLog(ctx, info, end, btrlog.Terms{DryRun: dryRun, Despite: despite.Lifted})
		if errors.Is(err, btrlog.ErrHeld) {
			return cli.Hint(err, "if the hold's reader can do without these records, add --despite holds")
		}
		if err != nil {
			return as.explain(err)
		}
		if dryRun {
			step := cli.Step{Action: "discard", Name: args[0], From: uint64(end.From), To: uint64(end.To)}
			return cli.Forecast(cmd, step, "give up %s of log %s%s", cli.LSNRange(end.From, end.To), args[0],
				preview(ctx, reader, end))
		}
		_, err = fmt.Fprintf(cmd.OutOrStdout(), "log %s has given up %s\n", args[0], cli.LSNRange(end.From, end.To))
		return err
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if from == 0 {
			return cli.Usagef("--from is missing: the LSN of the first record to give up")
		}
		return run(cmd, args)
	}
	return cmd
}

// preview quotes the beginnings of the first records of a range, as far as they can be read.
func preview(ctx context.Context, reader *btrlog.Reader, r btrlog.LostRange) string {
	var shown []string
	for record, err := range reader.Scan(ctx, r.From, min(r.To, r.From+shownRecords-1)) {
		if err == nil {
			shown = append(shown, fmt.Sprintf("%+q", record.Data[:min(len(record.Data), shownBytes)]))
		}
	}
	if len(shown) == 0 {
		return ""
	}
	return ", beginning with " + strings.Join(shown, ", ")
}
