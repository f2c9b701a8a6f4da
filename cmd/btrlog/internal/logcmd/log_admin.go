package logcmd

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/admin"
)

func logTrim(c *cli.Connection) *cobra.Command {
	var before, position uint64
	var terms btrlog.Terms
	var as override
	cmd := &cobra.Command{
		Use:         "trim NAME",
		Annotations: cli.Traits(cli.SuggestsList),
		Short:       "Permanently remove the oldest records of a log",
		Long: `Permanently remove all records below an LSN. Only committed records can be trimmed.
Trimming does not disturb the writer. In the background, the nodes free the disk space and
delete the archived objects that end below that LSN.

In a log with positions, you can use --before-position instead. A position beyond the end
of the log removes all records.`,
		Example: "  btrlog log trim --before 1000 orders    # LSN 1000 is the first one left",
		Args:    cli.OneArg("the log's name"), ValidArgsFunction: c.CompleteName,
	}
	cmd.Flags().Uint64Var(&before, "before", 0, "LSN of the first record to keep")
	cmd.Flags().Uint64Var(&position, "before-position", 0, "lowest position to keep, instead of --before")
	as.flag(cmd)
	cli.ForecastFlags(cmd, &terms.DryRun)
	run := c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		info, err := cli.InfoFor(ctx, client, "trim", args[0])
		if err != nil {
			return err
		}
		kept := btrlog.LSN(before)
		if before != 0 {
			err = as.client(client).TrimLog(ctx, info, kept, terms)
		} else {
			kept, err = as.client(client).TrimLogPosition(ctx, info, btrlog.Position(position), terms)
		}
		if err != nil {
			return as.explain(err)
		}
		gone := "nothing"
		if terms.DryRun {
			if kept > info.TrimBefore {
				gone = cli.LSNRange(info.TrimBefore, kept-1)
			}
			return cli.Forecast(cmd, losingBefore(kept, "trim", info), "trim %s of log %s", gone, info.Name)
		}
		if kept = max(kept, info.TrimBefore); kept > 1 {
			gone = cli.LSNRange(1, kept-1)
		}
		_, err = fmt.Fprintf(cmd.OutOrStdout(), "log %s is trimmed: %s\n", info.Name, gone)
		return err
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch byLSN, byPosition := cmd.Flags().Changed("before"), cmd.Flags().Changed("before-position"); {
		case byLSN && byPosition:
			return cli.Usagef("--before and --before-position cannot be combined")
		case !byLSN && !byPosition:
			return cli.Usagef("--before is missing: the LSN of the first record that stays")
		case byLSN && before == 0:
			return cli.Usagef("LSN 0 is before the first record; the first LSN is 1")
		}
		return run(cmd, args)
	}
	return cmd
}

func logSet(c *cli.Connection) *cobra.Command {
	var retain cli.KeptSize
	var retainAge, flushAge time.Duration
	var shape resizeFlags
	var dryRun bool
	var as override
	cmd := &cobra.Command{
		Use:   "set NAME",
		Short: "Change a log's profile, size, retention or flush age",
		Long: `Change a log's options. If you omit a flag, its option keeps the current value. The other
options are set when the log is created. No change needs a restart or ends the writer.

--survive, --n, --qw and --zones move the log to a new set of nodes while it is written.
The command waits for that. It changes nothing if the cluster lacks the nodes.

Retention and flush age take effect more slowly. Every ten minutes, one of the log's nodes
rereads the options. The nodes take turns, so with three nodes, a change reaches all of
them within half an hour. A writer rereads the flush age when it cuts a segment by age, at
most once every ten minutes.

Retention removes records permanently. The nodes trim only whole, archived segments. A limit
needs --yes if it would remove records within an hour, or if the log has records but no mark,
because those may be a database's. The logs of a set take no limit.`,
		Example: `  btrlog log set --survive zone+node orders
  btrlog log set --retain 100GiB orders
  btrlog log set --retain-age 168h --retain 0 orders    # keep a week, regardless of size`,
		Args: cli.OneArg("the log's name"), ValidArgsFunction: c.CompleteName,
	}
	f := cmd.Flags()
	shape.flags(cmd)
	cli.ForecastFlags(cmd, &dryRun)
	as.flag(cmd)
	f.Var(&retain, "retain", "keep this many archived bytes, such as 100GiB; 0 means no limit")
	cli.Speaks(f, "retain", "0", "any size", "any")
	f.DurationVar(&retainAge, "retain-age", 0, "keep archived records for this long, such as 168h; 0 means no limit")
	f.DurationVar(&flushAge, "flush-age", 0,
		"age at which a partial segment is archived, such as 5m; negative means never")
	run := c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		resize, err := shape.resize(ctx, cmd, client, args[0], dryRun)
		if err != nil {
			return err
		}
		u := btrlog.LogUpdate{Resize: resize, DryRun: dryRun}
		if f.Changed("retain") {
			u.RetainBytes = (*int64)(&retain.ByteSize)
		}
		if f.Changed("retain-age") {
			u.RetainAge = &retainAge
		}
		if f.Changed("flush-age") {
			u.FlushAge = &flushAge
		}
		inDoubt := false
		if retain.ByteSize > 0 || retainAge > 0 {
			if inDoubt, err = guardLimit(ctx, client, args[0], u); err != nil {
				return err
			}
		}
		viaSecureNodes := usesSecureNodes(cmd, c)
		if !dryRun && !shape.sure {
			if err := refuseLossToRetention(ctx, as.client(client), args[0], u, viaSecureNodes); err != nil {
				return as.explain(err)
			}
			if inDoubt {
				return cli.Usagef("log %q was not changed: it has no mark, so its records may be those of a database, "+
					"which a limit would destroy; if no program needs them all, repeat the command with --yes", args[0])
			}
		}
		info, err := as.client(client).UpdateLog(ctx, args[0], u)
		if err != nil {
			return as.explain(err)
		}
		if dryRun {
			return forecastOptions(ctx, cmd, client, info, viaSecureNodes)
		}
		if resize != nil {
			return shape.await(ctx, cmd, &admin.Healer{Connection: c, Client: client}, info)
		}
		_, err = fmt.Fprintf(cmd.OutOrStdout(), "log %s retains %s\n", info.Name, describeLimits(info.Options))
		return err
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case !f.Changed("retain") && !f.Changed("retain-age") && !f.Changed("flush-age") && !shape.given(cmd):
			return cli.Usagef("nothing to change; give --survive, --n, --retain, --retain-age or --flush-age")
		case f.Changed("flush-age") && flushAge == 0:
			return cli.Usagef("--flush-age is 0; use a negative value for never, or 5m for the default")
		case retainAge < 0:
			return cli.Usagef("--retain-age is %v; use 0 for no limit", retainAge)
		}
		return run(cmd, args)
	}
	return cmd
}

func logReplace(c *cli.Connection) *cobra.Command {
	var pairs []string
	cmd := &cobra.Command{
		Use:         "replace NAME",
		Annotations: cli.Traits(cli.SuggestsList),
		Short:       "Move a log to other nodes, or adopt a replaced disk",
		Long: `Replace nodes of a log. The command copies the committed, unarchived records to the new
nodes and updates the log's metadata. To adopt a node whose disk was replaced, name it on
both sides, as in n3=n3. Until then, that node does not count toward a quorum.

The command opens the log for writing, which fences the current writer. To keep writers
running, use 'btrlog cluster drain' or 'btrlog cluster replace' instead.

At least N − Qw + 1 of the old nodes must reply and still have their disks. Otherwise the
log stays on its old nodes, but its writer may be fenced. The command is safe to repeat.`,
		Example: `  btrlog log replace --node n3=n4 orders
  btrlog log replace --node n3=n3 orders    # n3 has a new disk
  btrlog nodes                              # list the available nodes`,
		Args: cli.OneArg("the log's name"), ValidArgsFunction: c.CompleteName,
	}
	cmd.Flags().StringSliceVar(&pairs, "node", nil, "OLD=NEW: replace node OLD with node NEW; repeatable; required")
	var swap map[string]string
	run := c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		info, err := client.Info(ctx, args[0])
		if err != nil {
			return err
		}
		if len(info.Nodes) == 0 {
			return cli.Hint(
				fmt.Errorf("log %q was never opened, so it has no nodes to replace", args[0]),
				"its first writer will choose from the available nodes",
			)
		}
		w, err := client.OpenWriter(ctx, args[0], btrlog.WriterOptions{Replace: swap, NoAppends: true, Log: info.ID})
		if err != nil {
			return err
		}
		// The open has already recorded the new nodes. A failed Close loses nothing, because the
		// next open recovers the tail.
		closing, done := context.WithTimeout(context.Background(), c.Timeout)
		_ = w.Close(closing)
		done()
		now := w.Info()
		_, err = fmt.Fprintf(cmd.OutOrStdout(), "log %s is on %s since epoch %d\n",
			now.Log, memberNames(membersOf(now.Nodes), ", "), now.Epoch)
		return err
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if swap, err = cli.SwapOf("--node", pairs); err != nil { // validate before connecting
			return cli.AsUsage(err)
		}
		return run(cmd, args)
	}
	return cmd
}
