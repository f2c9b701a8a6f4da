// Command btrlog is BtrLog's only binary. It runs log nodes and development clusters, and provides
// the tools to read, write and administer logs.
//
// Each group of commands is a package whose name ends in cmd, and package commands links them all.
// The log's own groups are in this module's internal directory, and so is the world, the test that
// runs them all in one process. An adapter's group lies with the adapter, such as
// integrations/postgres/pgcmd. Source files are named after their commands: logcmd/log_append.go
// implements 'btrlog log append'.
//
// No group imports another. What they all share is the module internal/cli at the root of the
// repository. Commands return their errors, and cli/exit.go turns each error into one line and an
// exit code. A test generates docs/CLI.md and the manual page from the help texts. The tests that
// run the built program are in this directory.
package main

import (
	"context"
	"io"
	"os"
	"os/signal"
	"syscall"

	"github.com/btrlog/btrlog/cmd/btrlog/internal/commands"
	"github.com/btrlog/btrlog/internal/cli"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	// The first signal starts a clean shutdown and restores the default handler. A second signal
	// can then kill a stuck command.
	context.AfterFunc(ctx, stop)
	os.Exit(run(cli.InOwnProcess(ctx), os.Args[1:], os.Stdin, os.Stdout, os.Stderr))
}

// run executes one command line and returns the exit code. When ctx ends, the command ends cleanly.
func run(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	return commands.Execute(ctx, args, stdin, stdout, stderr)
}
