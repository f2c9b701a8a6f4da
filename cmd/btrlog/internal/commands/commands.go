// Package commands joins the groups of commands, for the program and for the tests that run it in
// their own process.
package commands

import (
	"context"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/cmd/btrlog/internal/accesscmd"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/archivecmd"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/benchcmd"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/clustercmd"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/logcmd"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/lstcmd"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/mirrorcmd"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/nodecmd"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/simcmd"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/sqlitecmd"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/watchcmd"
	"github.com/btrlog/btrlog/integrations/csi/csicmd"
	"github.com/btrlog/btrlog/integrations/kafka/kafkacmd"
	"github.com/btrlog/btrlog/integrations/mount/mountcmd"
	"github.com/btrlog/btrlog/integrations/postgres/pgcmd"
	"github.com/btrlog/btrlog/integrations/streams/streamcmd"
	"github.com/btrlog/btrlog/internal/cli"
)

func init() { cli.NewTree = Tree }

// foreignWords maps the commands of other tools to ours, relative to where the word was typed.
var foreignWords = map[string][]string{
	"tail":     {"follow", "log follow"},
	"watch":    {"follow", "top"},
	"consume":  {"follow", "log follow"},
	"read":     {"cat", "log cat"},
	"cat":      {"log cat"},
	"write":    {"append", "log append"},
	"produce":  {"append", "log append"},
	"status":   {"info", "cluster status"},
	"info":     {"status", "show"},
	"show":     {"info", "status"},
	"describe": {"info", "status"},
}

// Execute runs one command line, reports its error, and returns the exit code.
func Execute(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	return pgcmd.Execute(ctx, Tree(), args, stdin, stdout, stderr)
}

// Tree returns the tree of all commands.
func Tree() *cobra.Command {
	root := cli.BareRoot()
	formats := slices.Concat(mountcmd.Formats(), pgcmd.Formats(), kafkacmd.Formats(), streamcmd.Formats())
	cli.Grouped(root, "Getting started", nodecmd.DevCommand(kafkacmd.Dev), logcmd.Command(formats),
		pgcmd.Command(), sqlitecmd.Command(), mountcmd.Command(), kafkacmd.Command())
	cli.Grouped(root, "Run and monitor a cluster", nodecmd.Command(), clustercmd.Command(), clustercmd.NodesCommand(),
		archivecmd.Command(formats), mirrorcmd.Command(formats), csicmd.Command(), cli.ConfigCommand(),
		cli.ContextCommand())
	cli.Grouped(root, "Find a fault", watchcmd.DoctorCommand(), watchcmd.DebugCommand())
	cli.Grouped(root, "Watch a cluster", watchcmd.DashboardCommand(), watchcmd.TopCommand(), watchcmd.EventsCommand())
	cli.Grouped(root, "Control access", accesscmd.CertCommand(), accesscmd.TokenCommand(), accesscmd.TenantCommand(),
		accesscmd.AuditCommand())
	cli.Grouped(root, "Order, export and prove", streamcmd.Commands()...)
	cli.Grouped(root, "Encrypt records", logcmd.KeyCommand())
	cli.Grouped(root, "Inspect, estimate and test", benchcmd.Command(), lstcmd.Command(), archivecmd.CostCommand(),
		simcmd.Command())
	cli.Grouped(root, "About this program", cli.VersionCommand(), cli.CompletionCommand())
	root.SetHelpCommandGroupID("About this program")
	cli.Guesses(root, foreignWords)
	cli.ReadAllAsTyped(root)
	cli.AddAliases(root)
	return root
}
