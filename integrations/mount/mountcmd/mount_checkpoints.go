//go:build linux && !nomount

package mountcmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mount"
	"github.com/btrlog/btrlog/internal/cli"
)

// mountFlags are the flags that mean nothing to a running mount. A fork takes only forkFlags of
// them.
var (
	forkFlags = []string{
		"cache", "max-size", "keep", "checkpoints", "keep-for", "cache-size", "checkpoint-every", "sync-writes", "at",
	}
	mountFlags = append([]string{
		"force", "skip-foreign", "exec", "stop-signal", "stop-timeout", "background", "read-only",
		"standby", "backup-time", "page-cache", "yes", "holds",
	}, forkFlags...)
)

func (o *mountOptions) checkpointFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.BoolVar(&o.mount.Checkpoints, "checkpoints", false,
		"keep the files in the object store, from now on")
	f.Var(&o.keepFor, "keep-for", "how long past states stay available (default: as in the previous mount, or 1d)")
	f.Var(&o.cacheSize, "cache-size",
		"limit on the cache, at least 2MiB; the files may be larger (default: as in the previous mount, or 0 for none)")
	f.DurationVar(&o.mount.CheckpointEvery, "checkpoint-every", 0,
		"longest time between a change and the next checkpoint (default: as in the previous mount, or 5m)")
	f.BoolVar(&o.checkpoint, "checkpoint-now", false, "take a checkpoint of the mount at DIR")
	f.BoolVar(&o.waitForBucket, "wait", false,
		"with --checkpoint-now, return only when the checkpoint is safe in the bucket")
	f.BoolVar(&o.syncWrites, "sync-writes", false,
		"make every change wait for its commit, for programs that never sync; the log remembers it")
	f.StringVar((*string)(&o.mount.PageCache), "page-cache", string(mount.CacheNothing),
		"`what` the kernel caches: off, reads, or writes too; only for programs that expect no more than of a disk")
	f.BoolVar(&o.mount.ReadOnly, "read-only", false, "mount the present state without fencing anybody")
	f.Var(&o.at, "at", "like --read-only, for a past state: 2030-01-31T14:00:00Z, or an age such as 10m")
	f.BoolVar(&o.mount.Standby, "standby", false, "follow the log, and mount it when the active mount falls silent")
	f.Var(&o.backupTime, "backup-time",
		"for a restore: when its backup began; fails if .history may lack a file that was deleted since then")
	f.BoolVar(&o.mount.ShortenHistory, "yes", false,
		"let a lower --keep or --keep-for delete what the log has, or --holds replace what it remembers")
	f.StringVar((*string)(&o.mount.Holds), "holds", "",
		"`what` the log holds: a database's whole directory, or only its wal; the log remembers it")
	cli.RefuseZero(f, "keep-for", "checkpoint-every", "at", "backup-time", "page-cache", "holds")
	cli.AllowZero(f, "cache-size")
}

// config leaves out the settings that were not given, so that the log's own apply.
func (o *mountOptions) config(cmd *cobra.Command) mount.Config {
	cfg := o.mount
	given := cmd.Flags().Changed
	cfg.At = o.at.Time
	cfg.ChangeHolds = cfg.ShortenHistory
	cfg.BackupTime, cfg.BackupAge = o.backupTime.Time, o.backupTime.Age
	cfg.MaxSize = cli.OrElse(given("max-size") || o.maxSize != mount.DefaultMaxSize, int64(o.maxSize), 0)
	cfg.Keep = cli.OrElse(given("keep"), (*int64)(&o.keep.ByteSize), nil)
	cfg.KeepFor = cli.OrElse(given("keep-for"), (*time.Duration)(&o.keepFor), nil)
	cfg.CacheSize = cli.OrElse(given("cache-size"), (*int64)(&o.cacheSize), nil)
	cfg.SyncWrites = cli.OrElse(given("sync-writes"), &o.syncWrites, nil)
	return cfg
}

// isFork tells the form "fork LOG NEW" by its length, because a log may be named fork.
func isFork(args []string) bool { return len(args) == 3 && args[0] == "fork" }

func (o *mountOptions) fork(cmd *cobra.Command, cfg mount.Config, args []string) error {
	for _, name := range mountFlags {
		if cmd.Flags().Changed(name) && !slices.Contains(forkFlags, name) {
			return cli.Usagef("--%s applies only when mounting; make the fork first, and then mount it", name)
		}
	}
	cfg.Log = args[1]
	run := o.With(func(ctx context.Context, _ *cobra.Command, c *btrlog.Client, _ []string) error {
		if err := mount.Fork(ctx, c, cfg, args[2]); err != nil {
			return err
		}
		if o.json {
			return cli.PrintJSON(cmd.OutOrStdout(), map[string]string{"log": args[2], "parent": args[1]})
		}
		_, err := fmt.Fprintf(cmd.OutOrStdout(), "created log %s as a fork of %s; next: btrlog mount %[1]s DIR\n",
			args[2], args[1])
		return err
	})
	return mountError(cmd.Context(), run(cmd, args))
}

// printStored prints the rows of a status that concern the history, checkpoints and mappings.
func printStored(w io.Writer, s mount.Status) {
	row := func(format string, args ...any) { _, _ = fmt.Fprintf(w, format+"\n", args...) } // cli.Table checks w.
	after := func(t time.Time) string { return cli.Stamp(t.Add(time.Second)) }
	if !s.HistorySince.IsZero() {
		row(".history\thas all files that were deleted since %s", after(s.HistorySince))
	}
	if !s.Mappings {
		row("mappings\tshared ones fail with ENODEV; they need Linux 6.6")
	}
	if s.PageCache != "" && s.PageCache != mount.CacheNothing {
		row("page cache\t%s", s.PageCache)
	}
	if s.SyncWrites {
		row("sync writes\teach change waits for its commit")
	}
	k := s.Stored
	if k == nil {
		row("checkpoint\tnone, so a new host replays the whole log; see --checkpoints")
		return
	}
	row("checkpoint\t%s, %s in chunks, %s of changes since%s",
		cli.OrElse(k.Last.IsZero(), "none yet", cli.Stamp(k.Last)),
		cli.HumanBytes(k.ChunkBytes), cli.HumanBytes(k.TailBytes), cli.OrElse(k.Running, "; one is running", ""))
	if k.Archived != nil && !k.Last.IsZero() {
		row("in the bucket\t%s", describeArchived(k))
	}
	row("past states\tsince %s (--keep-for is %s)",
		cli.OrElse(k.Oldest.IsZero(), "the start of the log", after(k.Oldest)),
		cli.Millis(k.KeepForMS))
	row("cache\t%s%s, %s in no checkpoint, %s fetched", cli.HumanBytes(k.UsedBytes),
		cli.OrElse(k.CacheBytes == 0, "", " of "+cli.HumanBytes(k.CacheBytes)), cli.HumanBytes(k.DirtyBytes),
		cli.HumanBytes(s.FetchedBytes))
}

// describeArchived says whether the last checkpoint would survive the loss of all nodes.
func describeArchived(k *mount.StoredStatus) string {
	const advice = "; --checkpoint-now --wait waits for it"
	switch {
	case *k.Archived:
		return "yes, the last checkpoint survives the loss of all nodes"
	case k.LastArchived.IsZero():
		return "not yet" + advice
	}
	return "not yet, only the checkpoint of " + cli.Stamp(k.LastArchived) + advice
}
