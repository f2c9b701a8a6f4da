//go:build !nopg

package pgcmd

import (
	"cmp"
	"context"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres"
	"github.com/btrlog/btrlog/internal/cli"
)

const pgVerifyLong = `Prove that the log can be restored. The command restores the newest backup into a new
directory below --scratch, replays all WAL, and checks the tables, B-tree indexes and
visibility maps of every database. It then removes the directory, and records the result
for 'btrlog pg doctor' and for the metrics of 'btrlog pg run'. Restores, incremental
backups and retention avoid a backup that has failed, until it passes.

If the command finds no damage but could not check everything, it fails too, and says what
is unchecked. That does not count against the backup.

It needs space for the whole database, the server's locales, and the libraries that the
server preloads. It also needs the server's version of PostgreSQL, with the extensions
amcheck and pg_visibility. The scratch server opens no port, archives nothing, and runs no
background workers or subscriptions. It does not touch the primary. For root, --user is as
in 'btrlog pg restore'.`

var verifySteps = map[string]string{
	postgres.StepPlan:    "Choosing a backup.",
	postgres.StepRestore: "Restoring it.",
	postgres.StepReplay:  "Replaying the WAL.",
	postgres.StepCheck:   "Checking all tables, B-tree indexes and visibility maps.",
}

func pgVerify(shared *pgOptions) *cobra.Command {
	o := pgRestoreOptions{walSource: walSource{pgOptions: shared}}
	var config postgres.VerifyConfig
	var asJSON bool
	cmd := &cobra.Command{
		Use:         "verify",
		Annotations: cli.Traits(cli.SuggestsList),
		Short:       "Restore into a scratch directory, and check the database",
		Long:        pgVerifyLong,
		Example:     `  btrlog pg verify --scratch /var/tmp`,
		Args:        cobra.NoArgs,
		PreRunE: func(*cobra.Command, []string) error {
			o.restore.Dir = cli.Absolute(config.Scratch)
			return cli.AsUsage(cmp.Or(o.parseLists(), o.chooseOwner()))
		},
		RunE: o.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, _ []string) (err error) {
			s, err := postgres.OpenSnapshot(ctx, client, o.log)
			if err != nil {
				return err
			}
			if config.PgCtl, err = postgres.FindPgCtl(ctx, o.pgBin, s.Identity().Major); err != nil {
				return err
			}
			config.Command = func(wal postgres.WALOptions) ([]string, error) { return o.restoreCommand(cmd, wal) }
			config.Owner = o.restore.Owner
			config.Env = o.launcher.Env
			config.Settings = o.restore.Settings
			config.Jobs = o.restore.Jobs
			config.Patience = o.restore.Patience
			stderr := cmd.ErrOrStderr()
			meter := newByteMeter(stderr, "done")
			config.Progress = func(step string, done, total int64) {
				if total > 0 {
					meter.show(done, total)
					return
				}
				meter.done()
				meter = newByteMeter(stderr, "done")
				_, _ = fmt.Fprintln(stderr, verifySteps[step])
			}
			v, err := s.Verify(ctx, config)
			meter.done()
			switch {
			case asJSON && !v.Time.IsZero():
				err = cmp.Or(err, cli.PrintJSON(cmd.OutOrStdout(), v))
			case err == nil:
				_, err = fmt.Fprintf(cmd.OutOrStdout(),
					"Backup %s and the WAL up to %v on timeline %d restore to an intact database.\n",
					v.Backup, v.End, v.Timeline)
			}
			return err
		}),
	}
	o.serverFlags(cmd)
	f := cmd.Flags()
	f.StringVar(&config.Scratch, "scratch", os.TempDir(), "`directory` with room for the whole database")
	f.Lookup("scratch").DefValue = "$TMPDIR or /tmp"
	f.StringVar(&config.Backup, "backup", "", "`ID` of the backup to verify (default: the newest)")
	f.StringVar(&config.Superuser, "superuser", "postgres", "`name` of a superuser in the database")
	cli.RefuseZero(f, "scratch", "backup", "superuser", "set", "wait")
	cli.AllowZero(f, "pg-bin", "user")
	cli.JSONFlag(cmd, &asJSON, "one JSON object")
	return cmd
}
