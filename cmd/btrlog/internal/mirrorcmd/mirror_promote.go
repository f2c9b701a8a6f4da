package mirrorcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mirror"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/own"
)

const promoteLong = `Make the copies in this cluster writable, when their home is gone. The command needs nothing
from that home. Each log loses the records that the mirror had not copied, and gets a gap in
their place, as after a restore. The plan, which --dry-run prints alone, says how much each
log may lose, and names the logs that have no copy. That time includes all since the home fell
silent, because it may be only cut off. With --max-loss, the command refuses a larger or
unknown loss. It also asks the home, through the context --from or at the addresses that the
copies remember, and refuses a log that may still work there. A home that is silent for three
seconds counts as lost. --accept-loss does not ask.

If the cluster has several sources, name the lost one with --from. The command also takes
the logs that belong with the chosen ones, such as the parent of a fork.

A promotion cannot fence a region that it cannot reach. Writers there may go on, and believe
that their records are safe. Keep clients away from them. When that region answers again, its
mirror seals the logs there, and 'btrlog mirror rejoin' saves what only they have.

The copy of a deleted log is promoted only if you give its very name. A log that is sealed here
is promoted too, which gives up its switch. If the command fails or is killed, run it again.`

const unfencedNotice = `The former home is NOT fenced: writers there may go on. Keep clients away from them. Start the
writers here, unless they list both clusters. When that region answers again, run
'btrlog mirror rejoin'.`

// promoted is a result in JSON.
type promoted struct {
	Log     string     `json:"log"`
	Already bool       `json:"already"`
	Last    btrlog.LSN `json:"last_lsn"`
	Next    btrlog.LSN `json:"next_lsn"`
	Covered time.Time  `json:"complete_up_to,omitzero"`
	Warning string     `json:"warning,omitempty"`
	Holds   string     `json:"holds,omitempty"`
}

func (g *group) promote() *cobra.Command {
	var accept bool
	var maxLoss time.Duration
	cmd := &cobra.Command{
		Use:   "promote [LOG...]",
		Short: "Make the copies writable after the loss of their home",
		Long:  promoteLong,
		Example: `  btrlog mirror promote --from east --to west --dry-run
  btrlog mirror promote --from east --to west --max-loss 10m
  btrlog mirror promote --from east --to west --accept-loss`,
		ValidArgsFunction: g.conn.CompleteName,
		Args:              cobra.ArbitraryArgs,
	}
	f := cmd.Flags()
	f.BoolVar(&accept, "accept-loss", false, "give up the records that were not copied; required without --max-loss")
	f.DurationVar(&maxLoss, "max-loss", 0, "give up at most the commits of this last period, or else change nothing")
	cli.RefuseZero(f, "max-loss")
	g.planFlags(cmd)
	run := g.conn.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, logs []string) (err error) {
		p := g.plan(cmd, logs)
		p.options.MaxLoss = maxLoss
		if p.options.From, err = g.sourceNames(cmd); err != nil {
			return err
		}
		if !accept {
			p.options.Connect = func(ctx context.Context, nodes []string) (*btrlog.Client, error) {
				return g.connectHome(ctx, cmd, nodes)
			}
		}
		return promote(ctx, p, client)
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !accept && maxLoss == 0 && !g.dryRun {
			return cli.Usagef("nothing was promoted: a promotion gives up the records that were not copied; if the " +
				"logs' home answers, 'btrlog mirror switch' loses none; otherwise add --max-loss or --accept-loss")
		}
		return run(cmd, args)
	}
	return cmd
}

// connectHome uses the context --from. Without a usable one, it takes the given nodes and the
// credentials of this cluster.
func (g *group) connectHome(ctx context.Context, cmd *cobra.Command, nodes []string) (*btrlog.Client, error) {
	if known, _ := cli.LookUpContext(cmd, g.fromContext); known != nil { // sourceNames has seen any error
		client, err := g.conn.ConnectContext(ctx, cmd, g.fromContext, "--from")
		if err == nil || own.IsOutage(err) || errors.Is(err, btrlog.ErrDenied) || ctx.Err() != nil {
			return client, err
		}
	}
	cfg, err := g.conn.Config(cmd)
	if err != nil {
		return nil, err
	}
	if len(nodes) == 0 {
		return nil, btrlog.ErrUnavailable
	}
	cfg.StoreURL, cfg.Root, cfg.Nodes = "", "", nodes
	return btrlog.Connect(ctx, cfg)
}

func promote(ctx context.Context, p *planned, client *btrlog.Client) error {
	done, err := mirror.Promote(ctx, client, p.options)
	switch {
	case err == nil && len(done) == 0:
		err = cli.AsBadValue(errors.New("this cluster has no copy to promote; " +
			"give --to, --nodes or --store of the cluster that has the copies"))
	case err != nil && p.has(mirror.ActionPromote) && !p.has(mirror.ActionRefuse):
		err = cli.AsOutcome(fmt.Errorf("%w; run the command again for the logs that it does not list", err))
	case err != nil && !errors.Is(err, btrlog.ErrNotFound):
		err = cli.AsOutcome(err)
	}
	var results []promoted
	for _, log := range done {
		results = append(results, promoted{
			Log:     log.Log,
			Already: log.Already,
			Last:    log.Last,
			Next:    log.Next,
			Covered: log.Covered,
			Warning: log.Warning,
			Holds:   log.Holds,
		})
	}
	return finish(p, results, err, func(w io.Writer) error {
		return printPromoted(w, done, p.left(), time.Now(), p.options.DryRun)
	})
}

func printPromoted(w io.Writer, done []mirror.Promoted, left []mirror.Planned, now time.Time, dryRun bool) error {
	if len(done) == 0 {
		return nil
	}
	rows := [][]string{{"LOG", "LAST LSN", "NEXT LSN", "COMPLETE UP TO"}}
	var notices strings.Builder
	for _, p := range done {
		notices.WriteString(holdsNotice(p.Log, p.Holds))
		rows = append(rows, []string{p.Log, fmt.Sprint(p.Last), fmt.Sprint(p.Next), completeness(p, now)})
	}
	for _, p := range left {
		rows = append(rows, []string{p.Log, "-", "-", "NOT promoted: " + cli.OneLine(p.Problem)})
	}
	hadHome := slices.ContainsFunc(done, func(p mirror.Promoted) bool { return !p.Deleted })
	switch {
	case dryRun:
		notices.WriteString("Each log would give up what its former home has after its last LSN.\n")
		notices.WriteString(nothingChanged + "\n")
	case !slices.ContainsFunc(done, func(p mirror.Promoted) bool { return !p.Already }):
		notices.WriteString("Nothing was promoted: this cluster is the home of these logs already. If it is the " +
			"lost one, swap the two clusters.\n")
	case hadHome:
		notices.WriteString(unfencedNotice + "\n")
	}
	if err := cli.PrintRows(w, rows); err != nil {
		return err
	}
	_, err := io.WriteString(w, notices.String())
	return err
}

func completeness(p mirror.Promoted, now time.Time) string {
	switch {
	case p.Already:
		return "it was writable already; the LSNs are those of its last move"
	case p.Warning != "":
		return "unknown: " + p.Warning
	case p.Covered.IsZero():
		return "unknown: no mirror vouches for it"
	}
	return fmt.Sprintf("%s, %s ago", cli.Stamp(p.Covered), roughly(now.Sub(p.Covered)))
}
