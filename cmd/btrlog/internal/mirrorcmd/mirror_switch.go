package mirrorcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mirror"
	"github.com/btrlog/btrlog/internal/cli"
)

const switchLong = `Move the home of logs to the cluster that has their copies. No record of a log is lost, and
no LSN is skipped. At no moment do both clusters admit a writer.

The command checks both clusters, prints its plan, and brings the copies up to date while the
writers go on. Then it seals the logs, which ends their writers with an error that names the
new home. It copies the last records, opens the copies, and makes the originals copies of
those. Programs that list both clusters then go on by themselves; start the others in the new
home.

Trims and deletions that still wait for the mirror's delay must happen now, and the plan lists
them. Those of a log with a mark are its program's, and need no consent. The command needs --yes
for those of other logs, and to delete the last copy of a log whose name a new one has.

Logs that refer to each other, such as those of Kafka or a mount and its forks, move together
or not at all. The command needs the rights read, append, trim and delete in both clusters,
create in the new home for a log that has no copy yet, and mirror for Kafka's logs. If it fails
or is killed, run it again. Or add --cancel, which opens the logs in their old home again, as
long as the new one has not been opened.`

func (g *group) switchOver() *cobra.Command {
	var cancel, yes, accept bool
	cmd := &cobra.Command{
		Use:               "switch [LOG...]",
		Short:             "Move the home of logs to the other cluster, without loss",
		Long:              switchLong,
		Example:           "  btrlog mirror switch --from east --to west",
		ValidArgsFunction: g.conn.CompleteName,
		Args:              cobra.ArbitraryArgs,
	}
	cmd.Flags().BoolVar(&cancel, "cancel", false, "take an unfinished switch back; name the clusters as before")
	cmd.Flags().BoolVar(&yes, "yes", false, "give up all that the copies keep only for the mirror's delay")
	cmd.Flags().BoolVar(&accept, "accept-loss", false, "the same as --yes")
	g.other.ClusterFlags(cmd)
	g.planFlags(cmd)
	cmd.RunE = g.withBoth(func(ctx context.Context, cmd *cobra.Command, s sides, logs []string) error {
		if cancel {
			return cancelSwitch(ctx, g.plan(cmd, logs), s)
		}
		p := g.plan(cmd, logs)
		p.options.AcceptLoss = yes || accept
		return switchOver(ctx, p, s)
	})
	return cmd
}

// switched is a result in JSON.
type switched struct {
	Log     string     `json:"log"`
	Already bool       `json:"already"`
	Next    btrlog.LSN `json:"next_lsn,omitempty"`
}

func switchOver(ctx context.Context, p *planned, s sides) error {
	done, err := mirror.Switch(ctx, s.from, s.to, p.options)
	switch {
	case err != nil:
		err = cli.AsOutcome(err)
	case len(done) == 0:
		err = cli.AsBadValue(errors.New("the first cluster has no log to move"))
	}
	var results []switched
	for _, log := range done {
		results = append(results, switched{Log: log.Log, Already: log.Already, Next: log.Next})
	}

	return finish(p, results, err, func(w io.Writer) error {
		switch {
		case err != nil:
			return nil
		case p.options.DryRun:
			return say(w, nothingChanged)
		}
		rows := [][]string{{"LOG", "NEW HOME BEGINS AT LSN", "RESULT"}}
		for _, log := range done {
			row := []string{log.Log, fmt.Sprint(log.Next), "moved"}
			if log.Already {
				row = []string{log.Log, "-", "it was at home there"}
			}
			rows = append(rows, row)
		}
		return errors.Join(cli.PrintRows(w, rows), say(w, afterSwitch(ctx, s, done)))
	})
}

func afterSwitch(ctx context.Context, s sides, done []mirror.Switched) string {
	if !slices.ContainsFunc(done, func(log mirror.Switched) bool { return !log.Already }) {
		return "Nothing was moved: the cluster of the --to flags is the home of these logs already. To move them " +
			"away from there, swap the two clusters."
	}
	advice := "Start the writers in the new home, unless they list both clusters."
	if !isMirrored(ctx, s.to, s.from) {
		advice += " No mirror copies the logs back yet: start 'btrlog mirror run' with the two clusters swapped."
	}
	return advice
}

func cancelSwitch(ctx context.Context, p *planned, s sides) error {
	names, err := mirror.CancelSwitch(ctx, s.from, s.to, p.options)
	if err != nil {
		err = cli.AsOutcome(err)
	}
	var results []switched
	for _, name := range names {
		results = append(results, switched{Log: name})
	}

	return finish(p, results, err, func(w io.Writer) error {
		switch {
		case err != nil:
			return nil
		case p.options.DryRun:
			return say(w, nothingChanged)
		case len(names) == 0:
			return say(w, "No switch of these logs is unfinished, so nothing was changed.")
		}
		return say(w, "The old home has opened "+cli.Plural(int64(len(names)), "log")+" again, and nothing is lost.")
	})
}
