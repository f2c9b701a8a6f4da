package mirrorcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/cmd/btrlog/internal/cli"
	"github.com/btrlog/btrlog/integrations/mirror"
)

const switchLong = `Move the home of logs to the cluster that has their copies. Nothing is lost, and no LSN is
skipped. At no moment do both clusters admit a writer.

The command brings the copies up to date while the writers go on. Then it seals the logs,
which ends their writers with an error that names the new home. It copies the last records,
opens the copies, and makes the originals copies of those. Start the writers in the new home
then. Trims that still wait for the mirror's delay happen now.

It needs the rights read, append, create, trim and delete in both clusters. If it fails or is
killed, run it again. Logs that refer to each other, such as those of Kafka, must move
together.`

func (g *group) switchOver() *cobra.Command {
	cmd := &cobra.Command{
		Use:               "switch [LOG...]",
		Short:             "Move the home of logs to the other cluster, without loss",
		Long:              switchLong,
		Example:           "  btrlog mirror switch --nodes east-1:4460 --to-nodes west-1:4460",
		ValidArgsFunction: g.conn.CompleteName,
		Args:              cobra.ArbitraryArgs,
	}
	g.other.ClusterFlags(cmd)
	cmd.RunE = g.withBoth(func(ctx context.Context, cmd *cobra.Command, s sides, logs []string) error {
		done, err := mirror.Switch(ctx, s.from, s.to, g.options(cmd, logs))
		if err != nil {
			return cli.AsOutcome(err)
		}
		if len(done) == 0 {
			return cli.AsBadValue(errors.New("the first cluster has no log to move"))
		}
		rows := [][]string{{"LOG", "NEW HOME BEGINS AT LSN", "RESULT"}}
		for _, log := range done {
			rows = append(rows, []string{log.Log, fmt.Sprint(log.Next), cli.OrElse(log.Already, "had moved", "moved")})
		}
		if err := cli.PrintRows(cmd.OutOrStdout(), rows); err != nil {
			return err
		}
		if !slices.ContainsFunc(done, func(log mirror.Switched) bool { return !log.Already }) {
			_, err = fmt.Fprintln(cmd.OutOrStdout(), "Nothing was moved: the cluster of the --to flags is the home "+
				"of these logs already. To move them away from there, swap the two clusters.")
			return err
		}
		advice := cli.OrElse(isMirrored(ctx, s.to, s.from), "",
			" No mirror copies the logs back yet: start 'btrlog mirror run' with the two clusters swapped.")
		_, err = fmt.Fprintf(cmd.OutOrStdout(), "Start the writers in the new home.%s\n", advice)
		return err
	})
	return cmd
}
