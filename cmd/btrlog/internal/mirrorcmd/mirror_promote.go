package mirrorcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/cli"
	"github.com/btrlog/btrlog/integrations/mirror"
)

const promoteLong = `Make the copies in this cluster writable, when their home is gone. The command needs nothing
from that home. Each log loses the records that the mirror had not copied, and gets a gap in
their place, as after a restore. The report says up to when each log is complete.
'btrlog mirror status' shows that beforehand.

A promotion cannot fence a region that it cannot reach. Writers there may go on, and believe
that their records are safe. Keep clients away from them. When that region answers again, its
mirror seals the logs there, and 'btrlog mirror rejoin' saves what only they have.

The copy of a deleted log is promoted only if you give its very name. A log that is sealed here
is promoted too, which gives up its switch. If the command fails or is killed, run it again.`

const unfencedNotice = `The former home is NOT fenced: writers there may go on. Keep clients away from them, and
start the writers here. When that region answers again, run 'btrlog mirror rejoin'.`

func (g *group) promote() *cobra.Command {
	var accept bool
	cmd := &cobra.Command{
		Use:               "promote [LOG...]",
		Short:             "Make the copies writable after the loss of their home",
		Long:              promoteLong,
		Example:           "  btrlog mirror promote --accept-loss --nodes west-1:4460",
		ValidArgsFunction: g.conn.CompleteName,
		Args:              cobra.ArbitraryArgs,
	}
	cmd.Flags().BoolVar(&accept, "accept-loss", false, "give up the records that were not copied; required")
	run := g.conn.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, logs []string) error {
		done, err := mirror.Promote(ctx, client, g.options(cmd, logs))
		if err == nil && len(done) == 0 {
			return cli.AsBadValue(errors.New("this cluster has no copy to promote; " +
				"give --nodes or --store of the cluster that has the copies"))
		}
		if len(done) == 0 && errors.Is(err, btrlog.ErrNotFound) { // a repeat would not find it either
			return err
		}
		if err != nil {
			err = cli.AsOutcome(fmt.Errorf("%w; run the command again for the logs that it does not list", err))
		}
		return errors.Join(err, printPromoted(cmd.OutOrStdout(), done, time.Now()))
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !accept {
			return cli.Usagef("nothing was promoted: a promotion gives up the records that were not copied; " +
				"if the logs' home answers, 'btrlog mirror switch' loses none; otherwise add --accept-loss")
		}
		return run(cmd, args)
	}
	return cmd
}

func printPromoted(w io.Writer, done []mirror.Promoted, now time.Time) error {
	if len(done) == 0 {
		return nil
	}
	rows := [][]string{{"LOG", "LAST LSN", "NEXT LSN", "COMPLETE UP TO"}}
	for _, p := range done {
		rows = append(rows, []string{p.Log, fmt.Sprint(p.Last), fmt.Sprint(p.Next), completeness(p, now)})
	}
	hadHome := slices.ContainsFunc(done, func(p mirror.Promoted) bool { return !p.Deleted })
	err := cli.PrintRows(w, rows)
	if err != nil || !hadHome {
		return err
	}
	_, err = fmt.Fprintln(w, unfencedNotice)
	return err
}

func completeness(p mirror.Promoted, now time.Time) string {
	switch {
	case p.Already:
		return "it was writable already"
	case p.Warning != "":
		return "unknown: " + p.Warning
	case p.Covered.IsZero():
		return "unknown: no mirror has reported on it"
	}
	return fmt.Sprintf("%s, %s ago", cli.Stamp(p.Covered), roughly(now.Sub(p.Covered)))
}
