package sqlitecmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/sqlitelog"
	"github.com/btrlog/btrlog/internal/base/wholefile"
	"github.com/btrlog/btrlog/internal/cli"
)

const restoreLong = `Write a state of a database to a new file, which any SQLite can open. The command fences
nobody, and never replaces a file. Without --at, the file has every acknowledged commit.

--at takes a time such as 2030-01-31T14:00:00Z, an age such as 10m, or an LSN. The file
then has the commits up to that point. Commits from before release 0.4.0, and those of a
log without a mark, have no time, so name them by their LSN. 'btrlog sqlite history' lists
what can be restored.

With --store and --archive-only, no node needs to run. The bucket lacks the commits of the
last minutes, so look at the time of the state that the command prints.`

type restoreOptions struct {
	source
	at     point
	asJSON bool
}

func sqliteRestore(c *cli.Connection) *cobra.Command {
	var o restoreOptions
	cmd := &cobra.Command{
		Use:   "restore LOG FILE",
		Short: "Write the present or a past state of a database to a plain file",
		Long:  restoreLong,
		Example: `  btrlog sqlite restore shop copy.db
  btrlog sqlite restore --at 10m shop before-the-mistake.db
  btrlog sqlite restore --store s3://bucket/cluster --archive-only shop rescued.db`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 2 {
				return cli.Usagef("name the log and the file to write")
			}
			return nil
		},
		ValidArgsFunction: c.CompleteName,
	}
	cmd.Flags().Var(&o.at, "at", "the state to restore: a time, an age or an LSN (default: the present one)")
	cli.RefuseZero(cmd.Flags(), "at")
	o.flags(cmd)
	cli.JSONFlag(cmd, &o.asJSON, "the restored state as one JSON object")
	run := c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		return o.run(ctx, cmd, client, args[0], args[1])
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if o.at.moment.After(time.Now()) {
			return cli.Usagef("--at %v is in the future; check its time zone, or leave --at out", &o.at)
		}
		if err := checkFree(args[1]); err != nil {
			return cli.AsBadValue(err)
		}
		return o.explain(cmd, args[0], run(cmd, args))
	}
	return cmd
}

// checkFree also refuses what another database has left, because SQLite would apply its journal.
func checkFree(path string) error {
	for _, suffix := range []string{"", "-wal", "-journal", "-btrlog"} {
		_, err := os.Lstat(path + suffix)
		if err == nil {
			return fmt.Errorf("%s exists; move it away, or choose another name", path+suffix)
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

func (o *restoreOptions) run(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, name, path string) error {
	restored, err := outlastTrims(func() (sqlitelog.Commit, error) { return o.attempt(ctx, cmd, client, name, path) })
	if err != nil {
		return err
	}
	if o.asJSON {
		return cli.PrintJSON(cmd.OutOrStdout(), stateOf(restored))
	}
	_, err = fmt.Fprintf(cmd.OutOrStdout(), "restored %s to %s: %s\n", name, path, describe(restored))
	return err
}

func (o *restoreOptions) attempt(
	ctx context.Context, cmd *cobra.Command, client *btrlog.Client, name, path string,
) (sqlitelog.Commit, error) {
	log, newest, err := o.open(ctx, client, name)
	if err != nil {
		return sqlitelog.Commit{}, err
	}
	chosen, err := o.choose(ctx, cmd, log, newest)
	if err != nil {
		return sqlitelog.Commit{}, err
	}
	progress := cli.NewProgress(cmd.ErrOrStderr(), "restored", 0)
	progress.Expect(int64(chosen.Last - chosen.Base + 1))
	defer progress.Done()
	err = writeNew(path, func(file *os.File) error { return log.Restore(ctx, chosen, file, progress.Show) })
	if err == nil && o.archiveOnly && chosen == newest && o.at.lsn == 0 {
		progress.Done()
		cmd.PrintErrln("btrlog: warning: this is the bucket's last state; the nodes may have later commits")
	}
	return chosen, err
}

// choose finds the state that --at names.
func (o *restoreOptions) choose(
	ctx context.Context, cmd *cobra.Command, log *sqlitelog.Log, newest sqlitelog.Commit,
) (chosen sqlitelog.Commit, err error) {
	byTime := !o.at.moment.IsZero()
	switch {
	case o.at.lsn > log.End && log.Undecided == nil:
		return chosen, cli.AsBadValue(fmt.Errorf("%s ends at LSN %d; --at %d is beyond it",
			cli.OrElse(o.archiveOnly, "the log's archive", "the log"), log.End, o.at.lsn))
	case o.at.lsn != 0:
		chosen, err = log.At(ctx, o.at.lsn)
	case byTime && newest.Time.After(o.at.moment.Time):
		chosen, err = o.chooseByTime(ctx, cmd, log)
	default:
		chosen = newest
	}
	needsEnd := o.at.lsn > log.End || o.at.lsn == 0 && chosen == newest
	switch {
	case err != nil:
		return chosen, err
	case needsEnd && log.Undecided != nil:
		return chosen, cli.Hint(log.Undecided,
			fmt.Sprintf("wait for the nodes or for the next writer, or accept an earlier state with --at %d", log.End))
	case byTime && chosen.Last != 0 && chosen.Time.IsZero():
		return chosen, cli.Hint(cli.AsBadValue(fmt.Errorf("the commits up to LSN %d have no time", chosen.Last)),
			"give --at an LSN; 'btrlog sqlite history --commits' lists them")
	case chosen.Last == 0 || !log.Restores(chosen):
		return chosen, o.refuseTooOld(ctx, log, newest)
	}
	return chosen, nil
}

func (o *restoreOptions) chooseByTime(
	ctx context.Context, cmd *cobra.Command, log *sqlitelog.Log,
) (sqlitelog.Commit, error) {
	chosen, doubted, err := log.AtTime(ctx, o.at.moment.Time)
	if doubted.Last != 0 {
		cmd.PrintErrf("btrlog: warning: the commit of LSN %d has its time from a clock that was ahead, so it and "+
			"later ones may be from before %v too; to include them, give --at an LSN\n", doubted.Last, &o.at)
	}
	return chosen, err
}

func (o *restoreOptions) refuseTooOld(ctx context.Context, log *sqlitelog.Log, newest sqlitelog.Commit) error {
	oldest, err := log.Oldest(ctx)
	if err != nil {
		return err
	}
	if oldest.Last == 0 || o.at == (point{}) {
		return lacksBase(log, newest)
	}
	err = fmt.Errorf("the log has no state for %v; its oldest is %s", &o.at, describe(oldest))
	if log.Info.TrimBefore == 1 {
		return cli.AsBadValue(err)
	}
	return cli.Hint(cli.AsBadValue(err),
		"to keep more from now on, open the database with a longer history=DURATION")
}

// lacksBase is the error for a log whose last transaction needs trimmed or lost records.
func lacksBase(log *sqlitelog.Log, newest sqlitelog.Commit) error {
	return fmt.Errorf("log %q lacks records that its last state needs, from LSN %d on; it was trimmed by hand or by "+
		"retention, or has lost records; keep any local copy of the database", log.Info.Name, max(newest.Base, 1))
}

// writeNew makes a file appear whole and durable, or not at all.
func writeNew(path string, fill func(*os.File) error) error {
	if _, err := os.Stat(filepath.Dir(path)); err != nil {
		return cli.AsBadValue(err)
	}
	return wholefile.Write(path, func(draft *os.File) error {
		if err := fill(draft); err != nil {
			return err
		}

		// A restore and its sync may take long, so the last look for another file follows both.
		if err := draft.Sync(); err != nil {
			return err
		}
		return checkFree(path)
	})
}
