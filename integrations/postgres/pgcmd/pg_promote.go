//go:build !nopg

package pgcmd

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres"
	"github.com/btrlog/btrlog/internal/cli"
)

const pgPromoteLong = `Prepare the running standby in DIR to become the primary, without losing a commit. Run
the command on the standby's host as the server's user, or as Patroni's pre_promote hook.
If it succeeds, promote the standby with 'pg_ctl promote'. The receivers then follow it.

The command first seals the timeline. From then on, the old primary cannot acknowledge a commit,
even if it is alive and well. It then writes the WAL that the standby lacks into pg_wal,
and waits until the standby has replayed it. You may repeat the command. But once another
server has become the primary, the command begins a new failover.

The DSN names the standby first, with the receivers' role. If commits do not have to wait
for the log, the command refuses while the old primary is alive, or if other standbys can
confirm them. It goes by the standby's settings, and by those of a primary among the DSN's
other hosts. It changes nothing if it refuses the settings or the standby.
It also refuses a member of another Patroni scope than that of a primary that is alive.

For a server that was promoted without this command, it only seals the timeline. It refuses if
that server lacks commits, and then says how to go on.

Only one standby can hold the seal. If it dies before its promotion, run the command on
another one with --replace. Receivers then refuse the replaced standby if it is promoted.`

// stopOldPrimary matters with a paused Patroni, which on resuming keeps the holder of its lock.
const stopOldPrimary = "If the old primary is alive, stop it, and do so before any 'patronictl resume'."

func pgPromote(o *pgOptions) *cobra.Command {
	var config postgres.PromoteConfig
	var asJSON bool
	cmd := &cobra.Command{
		Use:         "promote DIR [DSN]",
		Annotations: cli.Traits(cli.Final),
		Short:       "Seal the timeline, and bring a standby to its end",
		Long:        pgPromoteLong,
		Example: `  btrlog pg promote /srv/db 'host=localhost user=btrlog' && pg_ctl promote -D /srv/db
  btrlog pg promote /srv/db 'host=localhost user=btrlog' --replace db2:5432`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 || args[0] == "" {
				return cli.Usagef("name the standby's data directory")
			}
			if err := optionalDSN(cmd, args[1:]); err != nil {
				return err
			}
			config.Dir = args[0]
			config.DSN = dsnOf(args[1:])
			config.Log = o.log
			return cli.AsUsage(config.Check())
		},
		RunE: o.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
			config.Dir = args[0] // only now is the path settled
			out, stderr := cmd.OutOrStdout(), cmd.ErrOrStderr()
			meter := newByteMeter(stderr, "written and replayed")
			config.Progress = meter.show
			config.Logger = slog.New(slog.NewTextHandler(stderr, nil))
			p, err := postgres.Promote(ctx, client, config)
			meter.done()
			switch {
			case err != nil:
			case asJSON:
				err = cli.PrintJSON(out, p)
			case p.Primary && p.Seal != postgres.Seal{}:
				_, err = fmt.Fprintf(out, "This server was promoted already, and has every commit. Timeline %d is "+
					"now sealed,\nso the receivers follow this server. %s\n", p.Seal.Timeline, stopOldPrimary)
			case p.Primary:
				_, err = fmt.Fprintln(out, "This server is already the log's primary.")
			default:
				_, err = fmt.Fprintf(out, "Timeline %d is sealed for %s, which has replayed %s more, up to %v.\n"+
					"Commits wait until it starts timeline %d:\n  %s\n%s\n", p.Seal.Timeline, p.Seal.Candidate,
					cli.HumanBytes(int64(p.Replayed-p.From)), p.Replayed, p.Seal.Next,
					postgres.ShellLine("pg_ctl", "promote", "-D", config.Dir), stopOldPrimary)
			}
			return err
		}),
	}
	f := cmd.Flags()
	slotFlags(f, &config.Slot, &config.Name)
	f.StringVar(&config.Candidate, "candidate", "", "the standby's `name` in the seal (default: host name and port)")
	f.StringVar(&config.Replace, "replace", "", "take the seal from the candidate with this `name`")
	f.DurationVar(&config.ReplaceAfter, "replace-after", 0,
		"take the seal from any candidate that has held it this long without becoming the primary")
	f.BoolVar(&config.AcceptUnprotected, "accept-unprotected", false,
		"go on although a living primary or another standby may have commits that the log lacks")
	f.BoolVar(&config.AcceptOtherScope, "accept-other-scope", false,
		"seal the timeline even if its primary is alive, and belongs to another Patroni scope")
	f.DurationVar(&config.Patience, "wait", postgres.DefaultPatience, "how long the standby's replay may stand still")
	cli.RefuseZero(f, "slot", "name", "replace-after", "wait")
	cli.AllowZero(f, "candidate", "replace")
	cli.JSONFlag(cmd, &asJSON, "one JSON object")
	return cmd
}
