// Command btrlog is BtrLog's only binary. It runs log nodes and development clusters, and provides
// the tools to read, write and administer logs.
//
// Each group of commands is a package in internal whose name ends in cmd. Source files are named
// after their commands: logcmd/log_append.go implements 'btrlog log append'. No such package
// imports another; what they share is in cli, admin, ca and export. Commands return their errors,
// and cli/exit.go turns each error into one line and an exit code. A test generates docs/CLI.md and
// the manual page from the help texts. The tests that run the built program are in this directory.
package main

import (
	"context"
	"io"
	"os"
	"os/signal"
	"slices"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/cmd/btrlog/internal/accesscmd"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/archivecmd"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/cli"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/clustercmd"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/csicmd"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/kafkacmd"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/logcmd"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/lstcmd"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/mirrorcmd"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/mountcmd"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/nodecmd"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/pgcmd"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/simcmd"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/sqlitecmd"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/streamcmd"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/watchcmd"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	// The first signal starts a clean shutdown and restores the default handler. A second signal
	// can then kill a stuck command.
	context.AfterFunc(ctx, stop)
	os.Exit(run(ctx, os.Args[1:], os.Stdin, os.Stdout, os.Stderr))
}

// run executes one command line and returns the exit code. When ctx ends, the command ends cleanly.
func run(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	return cli.Execute(ctx, newRoot(), args, stdin, stdout, stderr)
}

func init() { cli.NewTree = newRoot }

// newRoot returns the tree of all commands.
func newRoot() *cobra.Command {
	root := cli.BareRoot()
	formats := slices.Concat(mountcmd.Formats(), pgcmd.Formats(), kafkacmd.Formats(), streamcmd.Formats())
	cli.Grouped(root, "Getting started", nodecmd.DevCommand(kafkacmd.Dev), logcmd.Command(mountcmd.DeleteLog, formats),
		pgcmd.Command(), sqlitecmd.Command(), mountcmd.Command(), kafkacmd.Command())
	cli.Grouped(root, "Run and monitor a cluster", nodecmd.Command(), clustercmd.Command(), clustercmd.NodesCommand(),
		archivecmd.Command(formats), mirrorcmd.Command(formats), csicmd.Command(), cli.ConfigCommand())
	cli.Grouped(root, "Find a fault", watchcmd.DoctorCommand(), watchcmd.DebugCommand())
	cli.Grouped(root, "Watch a cluster", watchcmd.DashboardCommand(), watchcmd.TopCommand(), watchcmd.EventsCommand())
	cli.Grouped(root, "Control access", accesscmd.CertCommand(), accesscmd.TokenCommand(), accesscmd.TenantCommand(),
		accesscmd.AuditCommand())
	cli.Grouped(root, "Order, export and prove", streamcmd.Commands()...)
	cli.Grouped(root, "Encrypt records", logcmd.KeyCommand())
	cli.Grouped(root, "Inspect, estimate and test", lstcmd.Command(), archivecmd.CostCommand(), simcmd.Command())
	cli.Grouped(root, "About this program", cli.VersionCommand(), cli.CompletionCommand())
	root.SetHelpCommandGroupID("About this program")
	cli.ReadAllAsTyped(root)
	return root
}
