//go:build linux && !nomount

package mountcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mount"
	"github.com/btrlog/btrlog/internal/cli"
)

const mountLong = `Serve a log as a directory, for an unmodified database or its write-ahead log. An fsync
returns when a quorum of nodes has the data. The command runs until Ctrl-C or SIGTERM. It
needs Linux and FUSE. Run it as root if other users need the directory. In a script, use
--exec or --background, so that the database cannot start before the directory is mounted.

A mount never creates its log. Do that once, with: btrlog log create --kind mount LOG

Only one host can mount a log at a time. A second host takes over when the first has been
silent for five seconds, or at once with --force. A host that has lost the log stops
answering file requests within four seconds. With --exec, the database stops answering
too. While no quorum of nodes answers, requests wait. Deleted and renamed files stay
readable under DIR/.history until the log is trimmed.

A --standby in a second region follows the log's copy there, and mounts it after a switch or
a promotion. With several contexts, it follows the log to each new home instead.

For a whole database, use --holds directory and --checkpoints. A new host then serves at
once, and fetches blocks on demand. Such a log remembers its sizes and times. Every log
remembers --holds, --keep and --sync-writes.

For a write-ahead log alone, use --holds wal and --keep, and mount with --backup-time for a
restore. A host that another one has replaced is refused until it restores, because its data
is out of date. That also applies to a log without checkpoints that was never given --holds.

'btrlog mount fork LOG NEW' creates the log NEW as a writable copy of LOG, as it is now or
was at the time of --at. It shares the stored data, and fences nobody.

With --status, --restart, --replace or --checkpoint-now, the only argument is DIR. A restart
executes the program file again, so it also upgrades the daemon. Open files stay valid.
A checkpoint survives the loss of all nodes once they have archived its record. The status
says whether they have, and --checkpoint-now --wait returns only then.

If the --exec command fails, mount exits with that command's code. Additional exit codes:
  3  the log is mounted elsewhere, or another writer is active
  4  the log was taken over or deleted while it was mounted, or does not exist
  5  the log is not a mount's log, something else has trimmed it, it lacks the asked history,
     it contradicts --holds or needs it, or this host must restore first`

// The exit codes in mountLong.
const (
	exitMountBusy     = 3
	exitMountLost     = 4
	exitMountWrongLog = 5
)

// mountControlTimeout is long enough to cover the daemon's own limits for a restart or a
// replacement of nodes.
const mountControlTimeout = 6 * time.Minute

var stopSignals = map[string]syscall.Signal{
	"TERM": syscall.SIGTERM, "INT": syscall.SIGINT, "QUIT": syscall.SIGQUIT, "HUP": syscall.SIGHUP,
}

type mountOptions struct {
	cli.Connection
	mount                  mount.Config
	keepFor                cli.LongDuration
	at, backupTime         cli.Moment
	checkpoint, syncWrites bool
	waitForBucket          bool
	cacheSize, maxSize     cli.ByteSize
	keep                   cli.KeptSize
	stopSignal             string
	replace                []string
	status, restart, json  bool
}

// Command returns the command 'btrlog mount'.
func Command() *cobra.Command {
	o := &mountOptions{maxSize: mount.DefaultMaxSize}
	cmd := &cobra.Command{
		Use:   "mount LOG DIR",
		Short: "Serve a log as a directory, for any database",
		Long:  mountLong,
		Example: `  btrlog log create --kind mount orders
  btrlog mount orders /mnt/db --holds directory --checkpoints --background
  btrlog mount orders /mnt/before --at 10m --background
  btrlog mount fork orders orders-test
  btrlog mount etcd /mnt/wal --holds wal --keep 4GiB --exec 'etcd --wal-dir /mnt/wal/etcd'
  btrlog mount --status /mnt/wal
  btrlog mount --restart /mnt/wal`,
		Args: o.checkArgs,
		RunE: o.run,
	}
	o.Flags(cmd)
	o.LogOf = cli.FirstArgument
	f := cmd.Flags()
	f.StringVar(&o.mount.CacheDir, "cache", mount.DefaultCacheDir,
		"local `directory` for a temporary copy of the mounted files")
	f.Var(&o.maxSize, "max-size", "limit on the total size of the files; beyond it, writes fail with ENOSPC; "+
		"a log with checkpoints remembers it")
	f.Var(&o.keep, "keep", "how much of the log to keep for .history; without checkpoints, at least three times "+
		"the size of the files is always kept (default: as in the previous mount; a new log keeps all deleted "+
		"files, or 1GiB with --holds directory, or 0 with checkpoints)")
	o.checkpointFlags(cmd)
	f.BoolVar(&o.mount.Force, "force", false, "take the log over even if another mount is alive")
	f.BoolVar(&o.mount.Background, "background", false, "return once DIR is mounted, and leave the daemon running")
	f.BoolVar(&o.mount.SkipForeign, "skip-foreign", false,
		"ignore records that another program has appended to the log; later mounts ignore them too")
	f.StringVar(&o.mount.Exec, "exec", "", "shell `command` to run once DIR is mounted; unmounts when it exits")
	f.StringVar(&o.stopSignal, "stop-signal", "TERM", "`signal` that asks the command to exit: TERM, INT, QUIT or HUP")
	f.DurationVar(&o.mount.StopTimeout, "stop-timeout", mount.DefaultStopTimeout,
		"how long the command may take to exit before it is killed")
	f.BoolVar(&o.status, "status", false, "print the state of the mount at DIR")
	f.BoolVar(&o.restart, "restart", false, "restart the daemon of the mount at DIR")
	f.StringSliceVar(&o.replace, "replace", nil,
		"OLD=NEW: replace a node of the log that is mounted at DIR; repeatable")
	cli.JSONFlag(cmd, &o.json, "the status and log messages as JSON")
	return cmd
}

// controls reports whether the command addresses a running mount.
func (o *mountOptions) controls() bool {
	return o.status || o.restart || o.checkpoint || o.replace != nil
}

func (o *mountOptions) checkArgs(cmd *cobra.Command, args []string) error {
	switch {
	case o.status && o.restart, o.replace != nil && (o.status || o.restart):
		return cli.Usagef("use only one of --status, --restart and --replace")
	case o.checkpoint && (o.status || o.restart || o.replace != nil):
		return cli.Usagef("--checkpoint-now goes with none of --status, --restart and --replace")
	case o.waitForBucket && !o.checkpoint:
		return cli.Usagef("--wait goes only with --checkpoint-now")
	case o.controls():
		for _, name := range mountFlags {
			if cmd.Flag(name).Changed {
				return cli.Usagef("--%s applies only when mounting; a running mount keeps its flags", name)
			}
		}
		return cli.OneArg("the directory")(cmd, args)
	case isFork(args):
		return nil
	case len(args) == 0:
		return cli.Usagef("the log's name and the directory are missing")
	case len(args) > 1 && args[1] == "":
		return cli.Usagef("the directory is empty")
	}
	return cli.OneArg("the directory")(cmd, args[1:])
}

func (o *mountOptions) run(cmd *cobra.Command, args []string) error {
	if o.controls() {
		dir, err := cli.SettleArgument("DIR", args[0])
		if err != nil {
			return err
		}
		return o.control(cmd, dir)
	}
	cfg := o.config(cmd)
	cfg.Log, cfg.Dir = args[0], args[1]
	cfg.StopSignal = stopSignals[strings.TrimPrefix(strings.ToUpper(o.stopSignal), "SIG")]
	switch {
	case cfg.StopSignal == 0:
		return cli.Usagef("--stop-signal is %q; use TERM, INT, QUIT or HUP", o.stopSignal)
	case o.maxSize == 0:
		return cli.Usagef("--max-size must be positive")
	case cfg.StopTimeout <= 0:
		return cli.Usagef("--stop-timeout is %v; it must be positive", cfg.StopTimeout)
	}
	o.Logger = cli.DaemonLogger(cmd, o.Verbose, o.json, slog.LevelWarn)
	cfg.Logger, cfg.Version = cli.DaemonLogger(cmd, o.Verbose, o.json, slog.LevelInfo), cli.ReadVersions().Version
	cfg.Environ = cli.ChildEnviron
	cfg.Connect = func(ctx context.Context) (*btrlog.Client, error) { return o.Connect(ctx, cmd) }
	if isFork(args) {
		return o.fork(cmd, cfg, args)
	}
	if err := cfg.Check(); err != nil {
		return cli.AsUsage(err)
	}
	if cfg.Standby {
		cli.FollowsLogs(cmd)
	}
	if looksGuessed(cmd) {
		return mountError(cmd.Context(), mountGuessed(cmd.Context(), cfg))
	}
	return mountError(cmd.Context(), mount.Run(cmd.Context(), cfg))
}

func mountError(ctx context.Context, err error) error {
	var command *mount.CommandError
	switch {
	case errors.As(err, &command):
		return &cli.Coded{Err: err, Code: command.Code}
	case errors.Is(err, btrlog.ErrWriterActive):
		const hint = "check the log's name; then stop that mount first, or take the log over with --force"
		return &cli.Coded{Err: cli.Hint(err, hint), Code: exitMountBusy}
	case errors.Is(err, btrlog.ErrFenced), errors.Is(err, btrlog.ErrNotFound):
		return &cli.Coded{Err: cli.Hint(err, ""), Code: exitMountLost}
	case errors.Is(err, mount.ErrWrongLog):
		return &cli.Coded{Err: err, Code: exitMountWrongLog}
	case errors.Is(err, context.Canceled):
		return cli.Interrupted(ctx, err)
	case errors.Is(err, mount.ErrUnfinishedFork):
		return cli.Halfway(err)
	}
	return err
}

func (o *mountOptions) control(cmd *cobra.Command, dir string) error {
	ask, timeout := mount.ReadStatus, o.Timeout
	if o.restart {
		ask, timeout = mount.Restart, mountControlTimeout
	} else if o.waitForBucket {
		ask, timeout = mount.ArchivedCheckpoint, 2*mountControlTimeout
	} else if o.checkpoint {
		ask, timeout = mount.Checkpoint, mountControlTimeout
	} else if o.replace != nil {
		swap, err := cli.SwapOf("--replace", o.replace)
		if err != nil {
			return cli.AsUsage(err)
		}
		ask = func(ctx context.Context, dir string) (mount.Status, error) { return mount.ReplaceNodes(ctx, dir, swap) }
		timeout = mountControlTimeout
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), timeout)
	defer cancel()
	answered := func() {}
	if o.waitForBucket {
		answered = cli.SlowNotice(cmd.ErrOrStderr(), "waiting for the checkpoint to reach the bucket")
	}
	s, err := ask(ctx, dir)
	answered()
	if errors.Is(err, os.ErrNotExist) {
		return cli.Hint(err, "pass the mounted directory, not the log's name")
	} else if err != nil {
		return cli.Interrupted(cmd.Context(), err)
	}
	if o.json {
		return cli.PrintJSON(cmd.OutOrStdout(), s)
	}
	state := "serving"
	if s.Waiting != "" {
		state = s.Waiting
	} else if s.ReadOnly {
		state = "serving a fixed state, read-only"
	} else if !s.Serving {
		state = "requests wait for a quorum of nodes, a quota or valid credentials"
	}
	return cli.Table(cmd.OutOrStdout(), func(w io.Writer) {
		owner := fmt.Sprintf(", epoch %d, on %s", s.Epoch, strings.Join(s.Nodes, ", "))
		fmt.Fprintf(w, "log\t%s%s\nstate\t%s\n", s.Log, cli.OrElse(s.ReadOnly, "", owner), state)
		if s.StoreError != "" {
			fmt.Fprintf(w, "store error\t%s\n", cli.OneLine(s.StoreError))
		}
		if s.FailedFile != "" {
			fmt.Fprintf(w, "failed file\t%s has lost a write; stop the database and the mount, and mount again\n",
				cli.OneLine(s.FailedFile))
		}
		fmt.Fprintf(w, "daemon\tprocess %d, version %s, %s\n", s.PID, s.Version, cli.Plural(int64(s.Restarts),
			"restart"))
		if s.Holds != "" {
			fmt.Fprintf(w, "holds\t%s\n", cli.OrElse(s.Holds == mount.OnlyWAL, "only a WAL", "a whole directory"))
		}
		fmt.Fprintf(w, "files\t%s of at most %s\n", cli.HumanBytes(s.FileBytes), cli.HumanBytes(s.MaxBytes))
		keep := cli.OrElse(s.KeepsAll, "not set, so deleted files stay", cli.HumanBytes(s.KeepBytes))
		fmt.Fprintf(w, "kept\t%s (--keep is %s), LSN %d to %d, %s in .history\n", cli.HumanBytes(s.LogBytes),
			keep, s.FirstLSN, s.LastLSN, cli.Plural(int64(s.HistoryFiles), "file"))
		fmt.Fprintf(w, "appended\t%s, of which %s carried forward\n", cli.HumanBytes(s.AppendedBytes),
			cli.HumanBytes(s.CarriedBytes))
		printStored(w, s)
	})
}
