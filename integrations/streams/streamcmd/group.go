//go:build !nostreams

package streamcmd

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/order"
	"github.com/btrlog/btrlog/internal/cli"
)

// Commands returns the package's commands.
func Commands() []*cobra.Command {
	return []*cobra.Command{groupCommand(), exportCommand(), proofCommand()}
}

func groupCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "group",
		Short: "Give the records of many logs one order",
		Long: `Give the records of many logs one order, in which each has a place, counted from 1.
Writers append to their own logs as usual. 'btrlog group merge' must run for their
records to get places. A group is a log too, and shares the names of logs.`,
	}
	cli.Group(cmd)
	c := new(cli.Connection)
	c.Flags(cmd)
	c.LogOf = cli.FirstArgument
	cmd.AddCommand(groupCreate(c), groupJoin(c), groupLeave(c), groupMerge(c), groupInfo(c), groupCat(c), groupTrim(c),
		groupDelete(c))
	return cmd
}

func atLeast(n int, what string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		if len(args) < n {
			return cli.Usagef("name %s", what)
		}
		return nil
	}
}

// onGroup runs a change on the group in the first argument, and then shows the group.
func onGroup(
	c *cli.Connection, change func(context.Context, *order.Group, []string) error,
) func(*cobra.Command, []string) error {
	return c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		g, err := order.Open(ctx, client, args[0])
		if err == nil {
			err = change(ctx, g, args[1:])
		}
		if err != nil {
			return err
		}
		return showGroup(cmd, client, args[0], false)
	})
}

func groupCreate(c *cli.Connection) *cobra.Command {
	var o btrlog.LogOptions
	cmd := &cobra.Command{
		Use:     "create GROUP [LOG...]",
		Short:   "Create a group",
		Long:    "Create a group, and let existing logs join it; see 'btrlog group join --help'.",
		Example: "  btrlog group create shop orders payments",
		Args:    atLeast(1, "the group"),
	}
	cmd.Flags().StringVar((*string)(&o.Survive), "survive", "",
		"`profile` of the order log; see 'btrlog log create --help'")
	cmd.Flags().IntVar(&o.Replicas, "n", 0, "number of nodes that store the order log (default 3)")
	cli.AllowZero(cmd.Flags(), "survive", "n") // as in 'btrlog log create'
	cmd.RunE = c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		if err := checkFounders(ctx, c, client, args[1:]); err != nil {
			return err
		}
		g, err := order.Create(ctx, client, args[0], o)
		if err != nil {
			return err
		}
		if err := g.Join(ctx, args[1:]...); err != nil {
			// A log may have been replaced since its check.
			return cli.Hint(cli.Halfway(err), "the group exists; add its logs with 'btrlog group join'")
		}
		return showGroup(cmd, client, args[0], false)
	})
	return cmd
}

// checkFounders refuses the logs that could not join a new group, before that group exists.
func checkFounders(ctx context.Context, c *cli.Connection, client *btrlog.Client, logs []string) error {
	ring := "" // of the order log
	if c.KeyFile != "" {
		keys, err := btrlog.LoadKeyRing(c.KeyFile)
		if err != nil {
			return err
		}
		ring = keys.ID()
	}
	if len(logs) > order.MaxMembers {
		return cli.Usagef("a group has at most %d logs", order.MaxMembers)
	}

	for _, log := range logs {
		info, err := cli.InfoFor(ctx, client, "join", log)
		if err != nil {
			return err
		}
		switch {
		case info.Options.Durability != btrlog.Disk:
			return fmt.Errorf("%w: log %s cannot join a group, because it lacks disk durability",
				btrlog.ErrInvalid, log)
		case info.KeyRing != ring:
			return fmt.Errorf("%w: log %s would have another key ring than the group; "+
				"give --key-file if and only if its logs are encrypted", btrlog.ErrInvalid, log)
		}
		// Each member gets a hold.
		if err := cmp.Or(info.CheckWritable(), client.CheckRights(ctx, log, btrlog.RightTrim)); err != nil {
			return err
		}
	}
	return nil
}

func groupJoin(c *cli.Connection) *cobra.Command {
	return &cobra.Command{
		Use:   "join GROUP LOG...",
		Short: "Add logs to a group",
		Long: `Add logs to a group, with all their records that have no place yet. The order pauses for
about a second. Each log gets a hold, which only 'btrlog group trim' moves.`,
		Example: "  btrlog group join shop refunds",
		Args:    atLeast(2, "the group and a log"),
		RunE: onGroup(c, func(ctx context.Context, g *order.Group, logs []string) error {
			return g.Join(ctx, logs...)
		}),
	}
}

func groupLeave(c *cli.Connection) *cobra.Command {
	return &cobra.Command{
		Use:         "leave GROUP LOG...",
		Annotations: cli.Traits(cli.Final),
		Short:       "Remove logs from a group",
		Long: `Order all that the logs have committed, and remove them from the group. Their records keep
their places, and stay held until 'btrlog group trim' has passed them.`,
		Example: "  btrlog group leave shop refunds",
		Args:    atLeast(2, "the group and a log"),
		RunE: onGroup(c, func(ctx context.Context, g *order.Group, logs []string) error {
			return g.Leave(ctx, logs...)
		}),
	}
}

func groupTrim(c *cli.Connection) *cobra.Command {
	var before uint64
	var dryRun bool
	cmd := &cobra.Command{
		Use:         "trim GROUP",
		Annotations: cli.Traits(cli.SuggestsList),
		Short:       "Give up the oldest places of a group",
		Long: `Give up the places below a given one, for good. A few more may stay. The command moves the
group's holds, so that the members' own retention or trims can remove those records. If the
place is recent, the command first waits until the order log is archived up to it.`,
		Example: "  btrlog group trim --before 1000 shop",
		Args:    cli.OneArg("the group's name"),
	}
	trim := onGroup(c, func(ctx context.Context, g *order.Group, _ []string) error {
		defer cli.ArchiveNotice(cmd.ErrOrStderr(), "the order log")()
		return g.Trim(ctx, order.Place(before))
	})
	forecast := c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		return forecastTrim(ctx, cmd, client, args[0], order.Place(before))
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if before == 0 {
			return cli.Usagef("--before is missing: the first place that stays")
		}
		return cli.OrElse(dryRun, forecast, trim)(cmd, args)
	}
	cli.ForecastFlags(cmd, &dryRun)
	cmd.Flags().Uint64Var(&before, "before", 0, "first `place` to keep")
	cli.RefuseZero(cmd.Flags(), "before")
	return cmd
}

func groupMerge(c *cli.Connection) *cobra.Command {
	var o order.MergeOptions
	cmd := &cobra.Command{
		Use:   "merge GROUP",
		Short: "Order a group's records, until stopped",
		Long: `Order a group's records, until stopped. Run it on two hosts: one merges, and the other
stands by. While none runs, records are still committed, and get their places later.`,
		Example: "  btrlog group merge shop",
		Args:    cli.OneArg("the group's name"),
	}
	cmd.Flags().DurationVar(&o.Takeover, "takeover", time.Second, "silence after which a standby takes over")
	cmd.Flags().DurationVar(&o.Linger, "linger", 20*time.Millisecond, "interval at which busy logs are ordered")
	cli.RefuseZero(cmd.Flags(), "takeover")
	cli.AllowZero(cmd.Flags(), "linger")
	cli.FollowsLogs(cmd)
	cmd.RunE = c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		g, err := order.Open(ctx, client, args[0])
		if err != nil {
			return err
		}
		o.Linger = cli.OrElse(o.Linger > 0, o.Linger, -1)
		o.Logger = cli.DaemonLogger(cmd, c.Verbose, false, slog.LevelInfo)
		o.Logger.Info("standing by", "group", args[0])
		return g.Merge(ctx, o)
	})
	return cmd
}

func forecastTrim(
	ctx context.Context, cmd *cobra.Command, client *btrlog.Client, name string, before order.Place,
) error {
	g, err := order.Open(ctx, client, name)
	if err != nil {
		return err
	}
	kept, err := g.PlanTrim(ctx, before)
	if err != nil {
		return err
	}
	info, err := g.Info(ctx)
	if err != nil {
		return err
	}

	step := cli.Step{Action: "trim", Name: name}
	if kept <= info.First {
		return cli.Forecast(cmd, step, "give up no place of group %s", name)
	}
	step.From = uint64(info.First)
	step.To = uint64(kept - 1)
	return cli.Forecast(cmd, step, "give up the places %d to %d of group %s", info.First, kept-1, name)
}
