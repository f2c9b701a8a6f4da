//go:build !nopg

package pgcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres"
	"github.com/btrlog/btrlog/internal/cli"
)

const pgBackupLong = `Copy the primary to the cluster's object store over a replication connection. The
backup's WAL stays in the log, so 'btrlog pg run' must be running.

If the server's commits do not wait for the log, a restore may lack the last ones. The
command then stores the backup, but exits with 1, unless it has --asynchronous.

Without --keep or --keep-for, all backups and all WAL are kept. With either flag, the
command cleans up after a successful backup. It deletes the backups that neither flag
keeps. Once there are as many and as old backups as the flags ask for, it trims the WAL
before the oldest one. Backups from other tools do not protect WAL from this trim. One
backup whose WAL is archived always stays, so with --keep 1 the command first waits for
the new backup's WAL, up to the log's flush age.
Both flags need the right to trim. Without it, the command refuses before it copies anything.`

func pgBackup(o *pgOptions) *cobra.Command {
	var config postgres.BackupConfig
	var retention postgres.Retention
	var protection postgres.Source
	var list, relist, dryRun, asJSON bool
	cmd := &cobra.Command{
		Use:   "backup [DSN]",
		Short: "Take a base backup, and delete old backups and WAL",
		Long:  pgBackupLong,
		Example: `  btrlog pg backup 'host=db1 user=btrlog' --keep 2 --keep-for 168h
  btrlog pg backup 'host=db1,db2 user=btrlog' --standby --compress --resume --jobs 8`,
		Args: func(cmd *cobra.Command, args []string) error {
			if retention.Keep < 0 || retention.KeepFor < 0 || config.Patience <= 0 {
				return cli.Usagef("--keep, --keep-for and --wait must be positive")
			}
			if relist && (list || dryRun || retention != postgres.Retention{}) {
				return cli.Usagef("--relist excludes --list, --dry-run, --keep and --keep-for")
			}
			return cmp.Or(optionalDSN(cmd, args), cli.AsUsage(protection.Check()))
		},
		RunE: o.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
			out, stderr := cmd.OutOrStdout(), cmd.ErrOrStderr()
			if list {
				return listPGBackups(ctx, out, client, o.log, asJSON)
			}
			if relist {
				return relistPGBackups(ctx, out, client, o.log, asJSON)
			}
			meter := newByteMeter(stderr, "copied")
			config.DSN, config.Log, config.Progress = dsnOf(args), o.log, meter.show
			config.Logger = slog.New(slog.NewTextHandler(stderr, nil))
			protection.DSN, protection.Log = config.DSN, config.Log
			if dryRun {
				if err := planPGBackup(ctx, out, client, config, retention, asJSON); err != nil {
					return err
				}
				return checkProtection(ctx, client, protection, "the backup would be stored")
			}
			if err := postgres.CheckRetention(ctx, client, o.log, retention); err != nil {
				return err
			}
			if !config.Fast && cli.IsTerminal(stderr) {
				fmt.Fprintln(stderr, "waiting for a checkpoint, which can take minutes without --fast")
			}
			b, err := postgres.TakeBackup(ctx, client, config)
			if meter.done(); err != nil {
				return err
			}
			if asJSON {
				out = io.Discard // one object follows the cleanup
			}
			fmt.Fprintf(out, "backup %s: %s, restorable from %v on timeline %d\n",
				b.ID, cli.HumanBytes(b.Bytes), b.End, b.Timeline)
			if notes := backupNotes(b); notes != "" {
				fmt.Fprintf(out, "it is %s\n", notes)
			}
			if retention == (postgres.Retention{Keep: 1}) && !b.Damaged {
				awaitSuccessor(ctx, stderr, client, o.log, b)
			}
			deleted, err := postgres.Prune(ctx, client, o.log, retention)
			for _, old := range deleted {
				fmt.Fprintf(out, "deleted backup %s\n", old.ID)
			}
			var printErr error
			if asJSON {
				printErr = cli.PrintJSON(cmd.OutOrStdout(), takenBackup{Backup: b, Deleted: backupIDs(deleted)})
			}
			if err != nil {
				return fmt.Errorf("the backup is complete, but the next one must finish the cleanup: %w", err)
			}
			return cmp.Or(printErr, checkProtection(ctx, client, protection, "the backup is stored"))
		}),
	}
	f := cmd.Flags()
	f.IntVar(&retention.Keep, "keep", 0, "keep this `number` of backups")
	f.DurationVar(&retention.KeepFor, "keep-for", 0, "keep enough to restore to any time this far back, such as 168h")
	f.BoolVar(&config.Fast, "fast", false, "start with an immediate checkpoint, which adds load to the server")
	f.BoolVar(&config.Compress, "compress", false, "compress the backup with zstd")
	f.IntVar(&config.Jobs, "jobs", postgres.DefaultJobs,
		"`number` of parts, of 16 MiB each, to compress and upload at once")
	cli.RefuseZero(f, "jobs")
	f.BoolVar(&config.Resume, "resume", false,
		"keep the upload if the backup fails, and reuse the upload of such a backup")
	f.BoolVar(&config.Standby, "standby", false, "copy the first standby among the DSN's hosts instead of the primary")
	f.BoolVar(&config.Incremental, "incremental", false,
		"copy only what has changed since the last backup; needs PostgreSQL 17 and summarize_wal = on")
	f.BoolVar(&config.AllowBadPages, "allow-bad-pages", false,
		"finish although pages have wrong checksums; such a backup is marked, and displaces no other")
	f.DurationVar(&config.Patience, "wait", postgres.DefaultPatience,
		"maximum wait for an absent receiver or a failing object store")
	asynchronousFlag(f, &protection.Asynchronous)
	f.StringVar(&protection.Name, "name", "",
		"the receivers' `name` in synchronous_standby_names (default: that of the connected receiver)")
	cli.RefuseZero(f, "name")
	f.BoolVar(&list, "list", false, "only list the backups, with the point each can restore to on the latest timeline")
	f.BoolVar(&relist, "relist", false, "only put the backups that the index lacks back into it")
	cli.DryRunFlag(cmd, &dryRun)
	cli.JSONFlag(cmd, &asJSON, "the result as one JSON object; with --list or --relist, one for each backup")
	return cmd
}

// checkProtection hides the kind of its error, whose exit code would say that no backup was taken.
func checkProtection(ctx context.Context, client *btrlog.Client, source postgres.Source, outcome string) error {
	switch err := postgres.CheckProtection(ctx, client, source); {
	case errors.Is(err, postgres.ErrUnprotected):
		return cli.Hint(errors.New(outcome+", but "+err.Error()),
			"then take another backup; or add --asynchronous to accept that a restore may lack the last commits")
	case err != nil:
		return errors.New(outcome + ", but synchronous_standby_names could not be checked: " + err.Error())
	}
	return nil
}

// takenBackup is what 'pg backup --json' prints.
type takenBackup struct {
	Backup  postgres.Backup `json:"backup"`
	Deleted []string        `json:"deleted"`
}

func backupIDs(backups []postgres.Backup) []string {
	ids := make([]string, len(backups))
	for i, b := range backups {
		ids[i] = b.ID
	}
	return ids
}

// awaitSuccessor waits until a new backup may displace all others, if there are any.
func awaitSuccessor(ctx context.Context, stderr io.Writer, client *btrlog.Client, log string, b postgres.Backup) {
	s, err := postgres.OpenSnapshot(ctx, client, log)
	if err != nil {
		return // Prune reports it
	}
	if all, err := s.Backups(ctx); err != nil || len(all) < 2 {
		return
	}
	defer cli.ArchiveNotice(stderr, "the backup's WAL")()
	if err := postgres.AwaitArchived(ctx, client, log, b); err != nil {
		_, _ = fmt.Fprintf(stderr, "an older backup stays until the next cleanup: %v\n", err)
	}
}

// backupNotes says how a backup differs from a plain one.
func backupNotes(b postgres.Backup) string {
	var notes []string
	if b.Damaged {
		notes = append(notes, "DAMAGED by bad pages")
	}
	if b.Parent != "" {
		notes = append(notes, "incremental on "+b.Parent)
	}
	if b.Standby {
		notes = append(notes, "from a standby")
	}
	if b.StoredBytes != 0 {
		notes = append(notes, "stored in "+cli.HumanBytes(b.StoredBytes))
	}
	return strings.Join(notes, ", ")
}

// byteMeter shows the progress of a step that can take hours. Without a terminal, it prints an
// occasional line for a log file.
type byteMeter struct {
	w            io.Writer
	verb         string
	terminal     bool
	began, shown time.Time
}

func newByteMeter(w io.Writer, verb string) *byteMeter {
	return &byteMeter{w: w, verb: verb, terminal: cli.IsTerminal(w)}
}

func (m *byteMeter) show(done, total int64) {
	now, every, format := time.Now(), 30*time.Second, "%s\n"
	if m.terminal {
		every, format = cli.ProgressEvery, "\r%s\x1b[K"
	}
	if m.began.IsZero() {
		m.began, m.shown = now, now
	}
	if now.Sub(m.shown) >= every {
		m.shown = now
		fmt.Fprintf(m.w, format, fmt.Sprintf("%s %s of %s (%d%%), %s/s", m.verb, cli.HumanBytes(done),
			cli.HumanBytes(total),
			100*done/max(1, done, total), cli.HumanBytes(int64(float64(done)/now.Sub(m.began).Seconds()))))
	}
}

func (m *byteMeter) done() {
	if m.terminal {
		fmt.Fprint(m.w, "\r\x1b[K")
	}
}
