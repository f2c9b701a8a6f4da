package logcmd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
)

// hold is a hold as 'log info' prints it.
type hold struct {
	Name       string     `json:"name"`
	From       btrlog.LSN `json:"from"`
	Expiry     int64      `json:"expiry_ms,omitempty"`
	StuckAfter int64      `json:"stuck_after_ms,omitempty"`
	Holder     string     `json:"holder"`
	Renewed    time.Time  `json:"renewed"`
}

func holdsOf(holds []btrlog.Hold) (all []hold) {
	for _, h := range holds {
		all = append(all, hold{Name: h.Name, From: h.From, Expiry: h.Expiry.Milliseconds(),
			StuckAfter: h.StuckAfter.Milliseconds(), Holder: h.Holder, Renewed: h.Renewed})
	}
	return all
}

func (h hold) words(tail *btrlog.LSN) string {
	kept := "the records"
	if tail != nil {
		kept = cli.Plural(int64(max(*tail+1, h.From)-h.From), "record")
	}
	does := fmt.Sprintf("keeps %s from LSN %d on", kept, h.From)
	if h.From == btrlog.BeyondEnd {
		does = "keeps the log from being deleted"
	}
	return fmt.Sprintf("%s %s; set by %s at %s%s%s", h.Name, does, h.Holder,
		cli.Stamp(h.Renewed), cli.OrElse(h.Expiry > 0, ", for "+cli.Millis(h.Expiry), ""),
		cli.OrElse(h.StuckAfter > 0, ", stuck after "+cli.Millis(h.StuckAfter), ""))
}

func logAndHold(_ *cobra.Command, args []string) error {
	if len(args) != 2 {
		return cli.Usagef("give two arguments: the log's name and the hold's")
	}
	return nil
}

// checkHoldIsMeant keeps 'log hold orders list' from setting a hold, which would stop retention.
func checkHoldIsMeant(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, log, name string) error {
	if !cli.LooksLikeSubcommand(cmd, 1) {
		return nil
	}
	info, err := client.Info(ctx, log)
	if err != nil {
		return err
	}
	for _, h := range info.Holds {
		if h.Name == name {
			return nil
		}
	}
	return cli.NoSuchSubcommand(cmd, name, "hold")
}

const groupsHoldHelp = "allow this for a hold of a group, whose readers may then lose records"

// refuseGroupsHold keeps the holds that a group sets and moves by itself.
func refuseGroupsHold(log, name string, sure bool) error {
	if sure || !cli.IsGroupsHold(name) {
		return nil
	}
	return cli.Usagef("the hold %s of log %s was not changed: the name is that of a group's hold, without which its "+
		"readers may lose records; use 'btrlog group trim', 'group leave' or 'group delete', or repeat the command "+
		"with --yes", name, log)
}

func logHold(c *cli.Connection) *cobra.Command {
	var h btrlog.Hold
	var sure bool
	cmd := &cobra.Command{
		Use:   "hold NAME HOLD",
		Short: "Keep a log from being trimmed past an LSN",
		Long: `Set a named hold, or move and renew it. Retention stops at a hold. A trim or a discard
of a held record fails, and so does a deletion. The command fails if the LSN is trimmed
already. A hold that exists keeps its LSN and its times, except for those that you give.

The name of a set, or of any of its parts, stands for them all. Only --from holds one part
alone, because each has LSNs of its own.`,
		Example: `  btrlog log hold orders audit
  btrlog log hold --from 5000 --expiry 24h --stuck-after 1h orders indexer`,
		Args: logAndHold, ValidArgsFunction: c.CompleteName,
	}
	f := cmd.Flags()
	f.Uint64Var((*uint64)(&h.From), "from", 0,
		"`LSN` of the first record to keep (default: where the hold is, or the oldest)")
	f.DurationVar(&h.Expiry, "expiry", 0,
		"let the hold end if it is not renewed for this long, or never (default: as it is, or never)")
	f.DurationVar(&h.StuckAfter, "stuck-after", 0,
		"raise an alert if it is not renewed for this long, or never (default: as it is, or never)")
	f.BoolVar(&sure, "yes", false, groupsHoldHelp)
	cli.AllowZero(f, "from", "expiry", "stuck-after")
	cmd.RunE = c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		h.Name = args[1]
		if err := refuseGroupsHold(args[0], h.Name, sure); err != nil {
			return err
		}
		if err := checkHoldIsMeant(ctx, cmd, client, args[0], h.Name); err != nil {
			return err
		}
		log, b, err := cli.WholeFor(ctx, client, "hold", args[0])
		if err != nil {
			return err
		}
		logs := b.Logs
		if h.From != 0 {
			if b.HasParts() && logs[0].ID == log.ID {
				return cli.Usagef("log %q was not held: %s, each with LSNs of its own; leave out --from to hold them "+
					"all, or name one part", log.Name, cli.DescribeWhole(log, b))
			}
			logs = []btrlog.LogInfo{log}
		}
		// The checkpoints of a set come last, and are held first. Records without the checkpoint
		// that they follow would be of no use.
		backward := slices.Clone(logs)
		slices.Reverse(backward)
		err = changeEach(ctx, client, backward, func(log btrlog.LogInfo) error {
			return client.SetHold(ctx, log.Name, keepingTimes(log, h, f.Changed))
		})
		if err != nil {
			return err
		}
		_, err = fmt.Fprintf(cmd.OutOrStdout(), "log %s has the hold %s\n%s", cli.WithParts(logs), h.Name,
			recordedHold(ctx, client, args[0], h.Name))
		return err
	})
	return cmd
}

// recordedHold returns a line about a hold as it is on record, so that the user sees a mistyped LSN
// or time. It returns nothing if the record cannot be read, because the hold is set all the same.
func recordedHold(ctx context.Context, client *btrlog.Client, log, name string) string {
	info, err := cli.InfoFor(ctx, client, "hold", log)
	if err != nil {
		return ""
	}
	for _, h := range holdsOf(info.Holds) {
		if h.Name == name {
			return h.words(nil) + "\n"
		}
	}
	return ""
}

// changeEach changes the holds of a whole and its parts. It checks the rights first, so that a
// refusal changes none.
func changeEach(
	ctx context.Context, client *btrlog.Client, logs []btrlog.LogInfo, change func(btrlog.LogInfo) error,
) error {
	for _, log := range logs[1:] {
		if err := client.CheckRights(ctx, log.Name, btrlog.RightTrim); err != nil {
			return err
		}
	}
	for i, log := range logs {
		if err := change(log); err != nil && i > 0 {
			return cli.Halfway(fmt.Errorf("only %d of %d logs were changed, so repeat the command: %w",
				i, len(logs), err))
		} else if err != nil {
			return err
		}
	}
	return nil
}

// keepingTimes gives h the times of the hold that it replaces, except those whose flags are given.
func keepingTimes(info btrlog.LogInfo, h btrlog.Hold, given func(string) bool) btrlog.Hold {
	h.Log = info.ID
	i := slices.IndexFunc(info.Holds, func(old btrlog.Hold) bool { return old.Name == h.Name })
	if i < 0 {
		return h
	}
	if !given("expiry") {
		h.Expiry = info.Holds[i].Expiry
	}
	if !given("stuck-after") {
		h.StuckAfter = info.Holds[i].StuckAfter
	}
	return h
}

func logRelease(c *cli.Connection) *cobra.Command {
	var sure bool
	cmd := &cobra.Command{
		Use:   "release NAME HOLD",
		Short: "Remove a hold",
		Long: `Remove a hold; 'btrlog log info' lists them. Retention and trims may then remove records
that the hold's owner has yet to read. An exporter that is running sets its hold again.

The name of a set stands for all its parts, and that of a part only for itself.`,
		Example: "  btrlog log release orders audit",
		Args:    logAndHold, ValidArgsFunction: c.CompleteName,
		RunE: c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
			info, b, err := cli.WholeFor(ctx, client, "release", args[0])
			if err != nil {
				return err
			}
			logs := b.Logs
			if logs[0].ID != info.ID { // the readers of other parts may have holds of the same name
				logs = []btrlog.LogInfo{info}
			}
			held := slices.DeleteFunc(slices.Clone(logs), func(log btrlog.LogInfo) bool {
				return !slices.Contains(log.HoldsThrough(btrlog.BeyondEnd), args[1])
			})
			if len(held) == 0 {
				return cli.Hint(fmt.Errorf("log %s has no hold %q", info.Name, args[1]), "'btrlog log info' lists them")
			}
			if err := refuseGroupsHold(info.Name, args[1], sure); err != nil {
				return err
			}
			err = changeEach(ctx, client, held, func(log btrlog.LogInfo) error {
				return client.ReleaseHold(ctx, log.Name, btrlog.Hold{Name: args[1], Log: log.ID})
			})
			if err != nil {
				return err
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "released the hold %s of log %s\n", args[1], cli.WithParts(logs))
			return err
		}),
	}
	cmd.Flags().BoolVar(&sure, "yes", false, groupsHoldHelp)
	return cmd
}
