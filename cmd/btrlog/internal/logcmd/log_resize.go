package logcmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/admin"
	"github.com/btrlog/btrlog/internal/cluster/heal"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

const surviveHelp = "`profile` that names the failures to survive: node, zone, zone+node or zone+node-cheap; " +
	"it sets --n, --qw and --zones"

// resizeFlags are the flags of 'log set' that change a log's shape.
type resizeFlags struct {
	to           btrlog.Resize
	noWait, sure bool
}

func (o *resizeFlags) flags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar((*string)(&o.to.Survive), "survive", "", surviveHelp)
	f.IntVar(&o.to.Replicas, "n", 0, "number of nodes that store the log; this removes the log's profile")
	f.IntVar(&o.to.WriteQuorum, "qw", 0, "write quorum (default with --n: a majority)")
	f.IntVar(&o.to.Zones, "zones", 0, "minimum number of zones that the nodes must span")
	f.BoolVar(&o.sure, "yes", false,
		"allow a limit that may remove needed records, the removal of a profile, or a write quorum of 1")
	f.BoolVar(&o.noWait, "no-wait", false, "do not wait until the log has its new nodes")
}

func (*resizeFlags) given(cmd *cobra.Command) bool {
	return slices.ContainsFunc([]string{"survive", "n", "qw", "zones"}, cmd.Flags().Changed)
}

// resize returns the new shape. Without a profile, what the flags do not name stays as it is.
func (o *resizeFlags) resize(
	ctx context.Context, cmd *cobra.Command, client *btrlog.Client, name string, dryRun bool,
) (*btrlog.Resize, error) {
	if !o.given(cmd) || o.to.Survive != "" {
		return cli.OrElse(o.given(cmd), &o.to, nil), nil
	}
	info, err := client.Info(ctx, name)
	to, f := o.to, cmd.Flags()
	if !f.Changed("n") {
		if to.Replicas = info.Options.Replicas; !f.Changed("qw") {
			to.WriteQuorum = info.Options.WriteQuorum
		}
	}
	if !f.Changed("zones") {
		to.Zones = min(info.Options.Zones, to.Replicas)
	}
	if err == nil && !o.sure && cmp.Or(to.WriteQuorum, to.Replicas/2+1) == 1 && info.Options.WriteQuorum > 1 {
		return nil, cli.Usagef("log %q was not changed: with a write quorum of 1, one lost disk may lose acknowledged "+
			"records; to confirm, repeat the command with --yes", name)
	}
	if profile := info.Options.Survive; err == nil && !o.sure && !dryRun && profile != "" {
		return nil, cli.Usagef("log %q was not changed: it would lose its profile %s, and might no longer survive "+
			"those failures; choose another with --survive, or repeat the command with --yes", name, profile)
	}
	return &to, err
}

// resized reports whether a log has its new shape. Any open adopts a new profile, but the log may
// have the old number of nodes then.
func resized(info *btrlog.LogInfo) bool {
	p, _ := protocol.ParseProfile(string(info.Options.Survive)) // the metadata holds only known profiles
	return info.Resizing == nil && (p == protocol.NoProfile || len(info.Nodes) == placement.GoalOf(p).N)
}

// await waits until a log has its new shape, and prints the result.
func (o *resizeFlags) await(ctx context.Context, cmd *cobra.Command, h *admin.Healer, info btrlog.LogInfo) (err error) {
	out := cmd.OutOrStdout()
	if len(info.Nodes) == 0 || o.noWait && info.Resizing != nil {
		_, err := fmt.Fprintf(out, "log %s gets its new shape %s\n", info.Name,
			cli.OrElse(len(info.Nodes) == 0, "when it is first opened", "in the background"))
		return err
	}
	defer cli.SlowNotice(cmd.ErrOrStderr(), "moving log "+info.Name)()
	for began := time.Now(); !resized(&info); {
		if time.Since(began) > max(h.Timeout, 30*time.Second) {
			_, s, _ := h.Reachable(ctx) // only for the reason
			s.Blockers = slices.DeleteFunc(s.Blockers, func(b heal.Blocker) bool { return b.Log != info.Name })
			return admin.BlockedError("the resize", heal.Work{Logs: 1, Blockers: s.Blockers}, &s)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(admin.AskEvery):
		}
		if info, err = h.Client.Info(ctx, info.Name); err != nil {
			return err
		}
	}
	_, err = fmt.Fprintf(out, "log %s is on %s\n%s\n", info.Name, memberNames(membersOf(info.Nodes), ", "),
		survives(info.Options))
	return err
}
