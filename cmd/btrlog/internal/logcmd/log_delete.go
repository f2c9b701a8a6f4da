package logcmd

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/own"
)

const deleteLong = `Permanently delete a log and all its records. The deletion ends the log's writer,
so no further appends are acknowledged. The nodes delete the archived objects in the
background. You can then reuse the name for a new, unrelated log. The objects beside the
log go too, such as base backups and checkpoints, but its proofs stay.

A log with parts, such as a set, is deleted with them, and a part alone is refused. Logs that
it merely needs stay, such as the parent of a fork or the members of a group.

The command refuses a log that has a hold, and a mirror's copy. On Linux, it also refuses a
mount while a fork shares its checkpoints, if the credentials may read those. A refusal
leaves the writer running.

Deletion cannot be undone, so the command requires --yes. If it fails or is killed, the log
is either whole or deleted. The nodes remove any objects that it has left. Parts that it has
left stand alone, so delete each of them.`

func logDelete(c *cli.Connection, formats []own.Format) *cobra.Command {
	var sure, dryRun bool
	var despite cli.Despite
	cmd := &cobra.Command{
		Use:         "delete NAME",
		Annotations: cli.Traits(cli.SuggestsList),
		Short:       "Permanently delete a log and all its records",
		Long:        deleteLong,
		Example: `  btrlog log delete --dry-run orders
  btrlog log delete --yes orders`,
		Args: cli.OneArg("the log's name"), ValidArgsFunction: c.CompleteName,
	}
	cmd.Flags().BoolVar(&sure, "yes", false, "confirm the deletion; required")
	despite.Flag(cmd, "lift a `check`: holds deletes a log that has holds, and role a mirror's copy", "holds", "role")
	cli.ForecastFlags(cmd, &dryRun)

	run := c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		log, err := cli.InfoFor(ctx, client, "delete", args[0])
		if err != nil {
			return err
		}
		b, err := own.WholeOf(ctx, client, log)
		if err != nil {
			return err
		}
		if err := own.CheckWhole("delete", log, b); err != nil {
			return err
		}
		terms := btrlog.Terms{DryRun: dryRun, Despite: despite.Lifted}
		return withOverride(deleteLogs(ctx, cmd, client, b.Logs, terms, formats))
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !sure && !dryRun {
			return cli.Usagef(
				"log %q was not deleted: %sthis cannot be undone; to confirm, repeat the command with --yes",
				args[0], goesWith(c, cmd, args[0]))
		}
		return run(cmd, args)
	}
	return cmd
}

// withOverride names the flag that lifts the check which has refused a deletion.
func withOverride(err error) error {
	switch {
	case errors.Is(err, btrlog.ErrHeld):
		return cli.Hint(err, cli.Advice(err)+"; --despite holds deletes the log anyway")
	case errors.Is(err, btrlog.ErrReadOnly):
		return cli.Hint(err, "--despite role deletes it anyway, but this cluster can then never take a copy of that "+
			"log again")
	}
	return err
}

// deleteLogs deletes a whole with its parts and their objects, and reports that.
func deleteLogs(
	ctx context.Context, cmd *cobra.Command, client *btrlog.Client, logs []btrlog.LogInfo, t btrlog.Terms,
	formats []own.Format,
) error {
	remains, err := own.DeleteWhole(ctx, client, logs, t, formats...)
	if err != nil {
		return err
	}

	log := logs[0]
	notes := remains.Spared
	mayRead := client.CheckRights(ctx, log.Name, btrlog.RightRead) == nil
	if t.DryRun && !mayRead {
		notes = nil
	}
	var holds []string
	for _, log := range logs {
		holds = append(holds, log.HoldsThrough(btrlog.BeyondEnd)...)
	}
	slices.Sort(holds)
	if len(holds) > 0 {
		notes = append(notes, "that overrules these holds: "+strings.Join(slices.Compact(holds), ", "))
	}
	if !mayRead && log.Mark.Kind == "mount" {
		notes = append(notes, "these credentials may not look for forks; any fork keeps the chunks it shares")
	}
	if !t.DryRun {
		return cli.PrintWithNotes(cmd, "deleted log "+cli.WithParts(logs), notes)
	}

	step, records := describeDeletion(ctx, client, log)
	step.Notes = notes
	objects := "any objects beside it"
	if mayRead {
		step.Objects = remains.Objects
		objects = cli.Plural(remains.Objects, "object") + " beside it (" + cli.HumanBytes(remains.Bytes) + ")"
	}
	err = cli.Forecast(cmd, step, "delete log %s (id %v, kind %v) with %s, and %s", log.Name, log.ID, log.Mark,
		records, objects)
	for _, part := range logs[1:] {
		step, records := describeDeletion(ctx, client, part)
		err = cmp.Or(err, cli.Forecast(cmd, step, "delete its part %s (id %v) with %s", part.Name, part.ID, records))
	}
	return err
}

// describeDeletion also works for a caller that may not read, and while the nodes are down.
func describeDeletion(ctx context.Context, client *btrlog.Client, log btrlog.LogInfo) (_ cli.Step, records string) {
	ctx, cancel := context.WithTimeout(ctx, cli.ReplyTimeout)
	defer cancel()
	var tail btrlog.LSN
	reader, err := client.AcceptingLag().OpenReader(ctx, log.Name)
	if err == nil {
		tail, err = reader.Tail(ctx)
	}

	step := losingBefore(tail+1, "delete", log)
	switch {
	case err != nil:
		step.From = uint64(log.TrimBefore)
		return step, "all its records"
	case tail < log.TrimBefore:
		return step, "no records"
	}
	return step, cli.LSNRange(log.TrimBefore, tail)
}
