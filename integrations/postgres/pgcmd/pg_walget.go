//go:build !nopg

package pgcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres"
	"github.com/btrlog/btrlog/internal/cli"
)

const pgWALGetLong = `Write a WAL segment or a timeline history file from the log to PATH. Use this as
restore_command with a base backup from any tool. The last segment contains every
acknowledged commit, and is padded with zeros. If the server's own copy of that segment is
longer, the server keeps its WAL. A background process fetches the next segments into a
directory beside PATH, and removes that directory afterwards.

PostgreSQL takes almost any failure for the end of the WAL, also a crash before this
command has begun. So write restore_command as in the example, which stops the server then.
For a standby, put 'test -e standby.signal || ' before it.

Exit codes:
  0    the file was written
  1    the file never existed, which is the normal end of a recovery
  255  anything else, including missing WAL, a stale copy and a wrong command line;
       PostgreSQL then stops instead of opening the database without some of its commits`

// envPrefetchRun turns wal-get into the background process that fills the named directory.
const envPrefetchRun = "_BTRLOG_PREFETCH_RUN"

// walSource holds the flags that say where wal-get and restore read from.
type walSource struct {
	*pgOptions
	archiveOnly bool
}

func (w *walSource) flags(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&w.archiveOnly, "archive-only", false,
		"use only the object store, because the log's nodes are lost; the latest commits will be missing")
}

func (w *walSource) open(ctx context.Context, cmd *cobra.Command, client *btrlog.Client) (*postgres.Snapshot, error) {
	if !w.archiveOnly {
		return postgres.OpenSnapshot(ctx, client, w.log)
	}
	s, err := postgres.OpenArchiveSnapshot(ctx, client, w.log)
	if err == nil && !s.EndTime().IsZero() {
		timeline, end := s.End()
		fmt.Fprintf(cmd.ErrOrStderr(), "btrlog: WARNING: the archive ends at %v on timeline %d, sent at %s; "+
			"--archive-only LOSES ALL LATER COMMITS, even acknowledged ones\n", end, timeline, cli.Stamp(s.EndTime()))
	}
	return s, err
}

// arguments returns flags that select the same source without a configuration file.
func (w *walSource) arguments(cmd *cobra.Command) ([]string, error) {
	config, err := w.Config(cmd)
	args := []string{"--config=" + os.DevNull, "--store=" + config.StoreURL, "--log=" + w.log}
	if config.StoreURL == "" {
		args[1] = "--nodes=" + strings.Join(config.Nodes, ",")
	}
	args = append(args, w.Login.Arguments()...)
	if config.Root != "" {
		args = append(args, "--root="+config.Root)
	}
	if w.KeyFile != "" {
		args = append(args, "--key-file="+cli.Absolute(w.KeyFile))
	}
	if w.archiveOnly {
		args = append(args, "--archive-only")
	}
	if w.AcceptLag {
		args = append(args, "--accept-lag")
	}
	return args, err
}

type walGetOptions struct {
	walSource
	tail, pastFork bool
	skipRefused    bool
	until          string
	replaces       uint32
	prefetch       cli.ByteSize
}

func pgWALGet(shared *pgOptions) *cobra.Command {
	o := walGetOptions{walSource: walSource{pgOptions: shared}, prefetch: 128 << 20}
	cmd := &cobra.Command{
		Use:     "wal-get FILE PATH",
		Short:   "Fetch a WAL file, as PostgreSQL's restore_command",
		Long:    pgWALGetLong,
		Example: `  trap "exit 255" EXIT; btrlog pg wal-get %f %p; [ $? = 1 -o -e %p ] && trap - EXIT; [ -e %p ]`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 2 || args[0] == "" || strings.ContainsAny(args[0], "/%") {
				return cli.Usagef("the arguments must be a file name and a path; write %%f %%p in restore_command")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGQUIT, syscall.SIGHUP)
			defer stop()
			return cli.Interrupted(ctx, o.run(ctx, cmd, args[0], args[1]))
		},
	}
	o.walSource.flags(cmd)
	f := cmd.Flags()
	f.BoolVar(&o.tail, "tail", false, "serve the incomplete last segment even if standby.signal exists")
	f.BoolVar(&o.pastFork, "past-fork", false,
		"also serve WAL that a later timeline has abandoned, as with recovery.signal; pg_rewind needs that")
	f.BoolVar(&o.skipRefused, "skip-refused", false,
		"make the server start a timeline above the refused ones; recovery_target_timeline must be a number")
	f.StringVar(&o.until, "until", "", "end the WAL at this `LSN`, to recover to a target just before a gap")
	f.Uint32Var(&o.replaces, "replaces", 0,
		"seal the old primary out, or stop if it is alive; give the `number` in recovery_target_timeline")
	cli.RefuseZero(f, "replaces")
	f.Var(&o.prefetch, "prefetch", "disk space for the next segments; 0 turns prefetching off")
	return cmd
}

func (o *walGetOptions) run(ctx context.Context, cmd *cobra.Command, name, path string) error {
	options, err := postgres.WALOptionsFor(".")
	if err != nil {
		return err
	}
	options.NoTail, options.PastFork = options.NoTail && !o.tail, options.PastFork || o.pastFork
	options.SkipRefused, options.Replaces = o.skipRefused, postgres.Timeline(o.replaces)
	if o.until != "" {
		if options.Until, err = postgres.ParseLSN(o.until); err != nil {
			return cli.Usagef("--until: %w", err)
		}
	}
	source, err := o.arguments(cmd)
	if err != nil {
		return err
	}
	prefetch := postgres.Prefetch{Path: path, Source: fmt.Sprint(source), Options: options, MaxBytes: int64(o.prefetch)}
	run := os.Getenv(envPrefetchRun)
	if run == "" && prefetch.Take(ctx, name) {
		return nil
	}
	client, err := o.Connect(ctx, cmd)
	if err != nil {
		return err
	}
	defer client.Close()
	if options.NoTail { // a standby asks again, so it takes no answer for the end of the WAL
		client = client.AcceptingLag()
	}
	s, err := o.open(ctx, cmd, client)
	if err != nil {
		return err
	}
	if run != "" {
		return prefetch.Fill(ctx, s, name, run)
	}
	switch err := s.GetWAL(ctx, name, path, options); {
	case errors.Is(err, postgres.ErrNoFile):
		return endOfWAL{err}
	case errors.Is(err, postgres.ErrGap) && !s.EndTime().IsZero():
		return cli.Hint(err, "use a newer base backup, or add --until LSN to end the recovery before the gap")
	case err != nil:
		return err
	}
	if err := prefetch.Start(s, name, prefetcher); err != nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "btrlog: cannot prefetch, so recovery is slower: %v\n", err)
	}
	return nil
}

// prefetcher repeats this process's command line. It stays in the process group, so the server's
// shutdown ends it too.
func prefetcher(run string) *exec.Cmd {
	program, err := os.Executable()
	return &exec.Cmd{Path: program, Args: os.Args, Env: append(os.Environ(), envPrefetchRun+"="+run), Err: err}
}
