package logcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/own"
)

const copyLong = `Copy a log to another name, another key ring or another cluster, and read the copy back. It
gets the source's options, mark, LSNs, positions and gaps, and the objects beside it, such
as checkpoints and base backups. It has a new id, and neither holds nor proofs. The copy of
a mount's fork no longer needs the parent.

A log with parts, such as a set, is copied as a whole. In the names of the parts, COPY takes
the place of SOURCE. The command refuses a part alone.

The --to flags describe the copy. Whatever they leave out is as for the source.

The source's program may keep running. The copy then has the log as it was at one moment.
With --delete-source, the command fences that program first, and deletes the source once
the copy is archived. It keeps the source if anybody has opened it meanwhile, so stop the
program and its standbys before.

To copy a cluster of Kafka gateways, copy all its logs, and change only the gateways' --name
in their names. A group cannot be copied; copy its members, and make a new group of them.`

// copying holds the flags of 'log copy'.
type copying struct {
	to      cli.Elsewhere
	move    bool
	dryRun  bool
	formats []own.Format
}

func logCopy(c *cli.Connection, formats []own.Format) *cobra.Command {
	o := copying{formats: formats}
	cmd := &cobra.Command{
		Use:   "copy SOURCE COPY",
		Short: "Copy a whole log to another name, key ring or cluster",
		Long:  copyLong,
		Example: `  btrlog log copy orders orders-test
  btrlog log copy --context east --to-context west --delete-source bank bank
  btrlog log copy --to-nodes 10.0.1.1:4460 --to-credentials other-cluster orders orders
  btrlog log copy --key-file old.keys --to-key-file new.keys --delete-source orders orders2`,
		ValidArgsFunction: c.CompleteName,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 2 {
				return cli.Usagef("give two names: that of the source, and that of the copy")
			}
			return nil
		},
	}
	o.to.Flags(cmd)
	cmd.Flags().String("to-context", "", "`name` of the other cluster's context")
	cli.RefuseZero(cmd.Flags(), "to-context")
	cmd.Flags().BoolVar(&o.move, "delete-source", false, "fence the source first, and delete it once it is copied")
	cli.ForecastFlags(cmd, &o.dryRun)
	cmd.RunE = c.With(func(ctx context.Context, cmd *cobra.Command, from *btrlog.Client, args []string) error {
		if cmd.Flags().Changed("to-context") {
			if err := o.to.UseContext(cmd, "to-context"); err != nil {
				return err
			}
		}
		to, err := c.ConnectElsewhere(ctx, cmd, o.to)
		if err != nil {
			return fmt.Errorf("the copy's side: %w", err)
		}
		defer func() { _ = to.Close() }() // the copy was read back
		return o.run(ctx, cmd, from, args[0], to, args[1])
	})
	return cmd
}

func (o *copying) run(
	ctx context.Context, cmd *cobra.Command, from *btrlog.Client, source string, to *btrlog.Client, name string,
) error {
	var doomed btrlog.LogInfo
	if o.move {
		var err error
		if doomed, err = o.checkDeletable(ctx, from, source); err != nil {
			return fmt.Errorf("nothing was copied: %w", err)
		}
	}

	var records, bytes int64
	progress := cli.NewProgress(cmd.ErrOrStderr(), "copied", 0)
	copied, err := own.Copy(ctx, from, source, to, name, own.CopyOptions{
		Formats: o.formats,
		Fence:   o.move,
		Source:  doomed.ID,
		DryRun:  o.dryRun,
		Progress: func(moreRecords, moreBytes int64) {
			records += moreRecords
			bytes += moreBytes
			progress.Show(records, bytes)
		},
		Step: func(what string) {
			if progress != nil { // a terminal
				progress.Done()
				_, _ = fmt.Fprintln(cmd.ErrOrStderr(), what, "…") // a closed terminal is no reason to stop
			}
		},
	})
	progress.Done()
	if err != nil {
		return err
	}
	logs := append([]btrlog.LogInfo{copied.Info}, copied.Parts...)
	if o.dryRun {
		step := cli.Step{Action: "copy", Name: source}
		for _, log := range logs {
			rest, isNamedAfter := strings.CutPrefix(log.Name, source)
			step.Affects = append(step.Affects, cli.OrElse(isNamedAfter, name+rest, log.Name))
		}
		err = cli.Forecast(cmd, step, "copy log %s to %s", cli.WithParts(logs), name)
	} else {
		next := cli.OrElse(len(logs) == 1, fmt.Sprintf("; the next LSN is %d", copied.Tail+1), "")
		_, err = fmt.Fprintf(cmd.OutOrStdout(), "copied log %s to %s and verified it: %s, %s%s\n",
			cli.WithParts(logs), name, cli.Plural(records, "record"), cli.HumanBytes(bytes), next)
	}
	if needs := belongingsOf(copied.Info, btrlog.Belongings{}).Needs; err == nil && len(needs) > 0 &&
		copied.Info.Mark.Kind != "mount" { // the copy of a fork has the chunks that it has shared
		_, err = fmt.Fprintf(cmd.OutOrStdout(), "it needs these logs, which are not copied with it: %s\n",
			cli.SomeOf(needs))
	}
	if err != nil || !o.move {
		return err
	}

	terms := btrlog.Terms{Unchanged: true, DryRun: o.dryRun}
	err = deleteLogs(ctx, cmd, from, logs, terms, o.formats)
	if errors.Is(err, btrlog.ErrFenced) {
		return cli.Hint(err, "the source is kept, and may have records that the copy lacks; stop its program, "+
			"delete the copy, and try again")
	}
	if err != nil && !o.dryRun {
		return cli.Halfway(fmt.Errorf("the copy is complete, but: %w", err))
	}
	return err
}

// checkDeletable finds what would keep the source, before the copy fences its program.
func (o *copying) checkDeletable(ctx context.Context, client *btrlog.Client, source string) (btrlog.LogInfo, error) {
	log, err := client.Info(ctx, source)
	if err != nil {
		return log, err
	}
	b, err := own.WholeOf(ctx, client, log)
	if err != nil {
		return log, err
	}
	if err := own.CheckWhole("move", log, b); err != nil {
		return log, err
	}
	_, err = own.DeleteWhole(ctx, client, b.Logs, btrlog.Terms{DryRun: true}, o.formats...)
	if holds := log.HoldsThrough(btrlog.BeyondEnd - 1); errors.Is(err, btrlog.ErrHeld) && len(holds) > 0 {
		step := cli.OrElse(cli.IsGroupsHold(holds[0]), "see 'btrlog group leave' and 'btrlog group delete'",
			"end its reader, and run 'btrlog log release "+source+" "+holds[0]+"'")
		return log, fmt.Errorf("the hold %q would keep log %s from being deleted; %s", holds[0], source, step)
	}
	return log, err
}
