// Package mirrorcmd implements 'btrlog mirror', which keeps copies of logs in a second region and
// moves the logs' home between the two.
package mirrorcmd

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mirror"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/own"
)

const mirrorLong = `Keep read-only copies of logs in a second cluster, and move the logs' home between the two.

Name the logs' present home with --from, and the other cluster with --to; both are contexts
(see 'btrlog context'). The commands status and promote connect only to the cluster that has
the copies. Their --from chooses among its sources, and may also be a cluster's name or id.

Without contexts, the commands that work on both clusters take the home from the usual flags,
such as --nodes, and the other cluster from flags such as --to-nodes. The commands status and
promote then take the cluster of the copies from the usual flags.

Each command takes names of logs, or patterns such as 'shop-*'. Without any, it works on all
logs. No command needs the keys of encrypted logs. See docs/REGIONS.md.`

// Command returns the group of commands.
func Command(formats []own.Format) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "mirror",
		Short: "Keep copies of logs in a second region, and switch between the two",
		Long:  mirrorLong,
	}
	cli.Group(cmd)
	g := &group{formats: formats}
	g.conn.Flags(cmd)
	f := cmd.PersistentFlags()
	f.StringVar(&g.fromContext, "from", "", "`context` of the logs' present home")
	f.StringVar(&g.toContext, "to", "", "`context` of the other cluster, which has the copies")
	cli.RefuseZero(f, "from", "to")
	cmd.PersistentPreRunE = g.prepare
	cmd.AddCommand(g.run(), g.status(), g.check(), g.switchOver(), g.promote(), g.rejoin())
	return cmd
}

// group holds what the commands share.
type group struct {
	conn    cli.Connection
	other   cli.Elsewhere
	formats []own.Format
	dryRun  bool
	asJSON  bool

	fromContext string // the value of --from
	toContext   string // the value of --to

	mirrored []string // the logs of the mirror whose clusters were borrowed; none means all
}

// prepare lets --from and --to choose the clusters. Cobra runs only the nearest such hook, so it
// calls the root's.
func (g *group) prepare(cmd *cobra.Command, args []string) error {
	err := cmd.Root().PersistentPreRunE(cmd, args)
	if err != nil {
		return err
	}
	connectsBoth := cmd.Flags().Lookup("to-nodes") != nil
	if onlyReads := cmd.Name() == "status" || cmd.Name() == "check"; onlyReads {
		if err := g.borrowClusters(cmd, connectsBoth); err != nil {
			return err
		}
	}
	switch {
	case g.fromContext != "" && g.fromContext == g.toContext:
		return cli.Usagef("--from and --to are both %s; name two clusters", g.toContext)
	case g.toContext != "" && connectsBoth:
		err = g.other.UseContext(cmd, "to")
	case g.toContext != "":
		err = cli.UseContext(cmd, "to")
	}
	if err == nil && g.fromContext != "" && connectsBoth {
		err = cli.UseContext(cmd, "from")
	}
	return err
}

// borrowClusters lets a command look at the mirror that this host is set up for, unless the user
// names other clusters.
func (g *group) borrowClusters(cmd *cobra.Command, connectsBoth bool) error {
	given := cmd.Flags().Changed
	if given("to") || given("to-nodes") || given("to-store") || !connectsBoth && cli.NamesCluster(cmd) {
		return nil
	}

	err := cli.Borrow(cmd, "to", "mirror.to")
	if g.toContext == g.fromContext {
		g.toContext = "" // --from asks about the other direction
	}
	if !connectsBoth {
		return err
	}

	flags := []string{"to-root", "to-credentials"}
	if g.toContext == "" {
		flags = append(flags, "to-nodes", "to-store")
	}
	if err == nil && !cli.NamesCluster(cmd) {
		flags = append(flags, "from")
		g.mirrored, err = cli.BorrowList(cmd, "mirror.logs")
	}
	for _, flag := range flags {
		err = cmp.Or(err, cli.Borrow(cmd, flag, "mirror."+flag))
	}
	return err
}

// sourceNames returns the texts by which --from may name the logs' home: its value, and then the
// addresses of its nodes if it is a context. It returns nil without the flag.
func (g *group) sourceNames(cmd *cobra.Command) ([]string, error) {
	if g.fromContext == "" {
		return nil, nil
	}
	source, err := cli.LookUpContext(cmd, g.fromContext)
	if err != nil {
		return nil, err
	}
	if source == nil {
		return []string{g.fromContext}, nil
	}
	return append([]string{g.fromContext}, source.Nodes...), nil
}

// sides are the clients of the logs' home and of the other cluster.
type sides struct{ from, to *btrlog.Client }

func (s sides) close() {
	_ = s.from.Close() // only closing a store can fail, which does not affect the result
	_ = s.to.Close()
}

func (g *group) connectBoth(ctx context.Context, cmd *cobra.Command) (s sides, err error) {
	if !g.other.IsOtherCluster() {
		return s, cli.Usagef("name the other cluster with --to, --to-nodes or --to-store")
	}
	g.conn.KeyFile = "" // it may come from the environment, and would encrypt the mirror's own log
	if s.to, err = g.conn.ConnectElsewhere(ctx, cmd, g.other); err != nil {
		return s, fmt.Errorf("the cluster of the --to flags: %w", err)
	}
	if s.from, err = g.conn.Connect(ctx, cmd); err != nil {
		_ = s.to.Close() // it has done nothing
		err = fmt.Errorf("the logs' home: %w", err)
		if cmd.Name() == "switch" && own.IsOutage(err) {
			err = cli.Hint(err, "a switch needs both clusters; if that one is lost, see 'btrlog mirror promote'")
		}
		return s, err
	}
	return s, nil
}

// withBoth is like cli.Connection.With, for two clusters.
func (g *group) withBoth(
	f func(ctx context.Context, cmd *cobra.Command, s sides, args []string) error,
) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		ctx := cmd.Context()
		s, err := g.connectBoth(ctx, cmd)
		if err != nil {
			return cli.Interrupted(ctx, err)
		}
		defer s.close()
		return cli.Interrupted(ctx, f(ctx, cmd, s, args))
	}
}

// options shows each step on standard error.
func (g *group) options(cmd *cobra.Command, logs []string) mirror.Options {
	step := func(what string) {
		_, _ = fmt.Fprintln(cmd.ErrOrStderr(), what, "…") // a closed terminal is no reason to stop
	}
	return mirror.Options{Logs: logs, Formats: g.formats, Step: step, DryRun: g.dryRun}
}

// isMirrored only decides on advice, so a doubt counts as no.
func isMirrored(ctx context.Context, from, to *btrlog.Client) bool {
	ctx, cancel := context.WithTimeout(ctx, cli.ReplyTimeout)
	defer cancel()
	running, err := mirror.IsMirrored(ctx, from, to)
	return err == nil && running
}

// nothingChanged ends the report of a dry run.
const nothingChanged = "This was a dry run, so nothing was changed."

// holdsNotice returns a line about the holds that a log's loss concerns, or "" if there are none.
func holdsNotice(log, holds string) string {
	if holds == "" {
		return ""
	}
	return fmt.Sprintf("The readers of these holds on log %s will meet a gap: %s\n", log, holds)
}
