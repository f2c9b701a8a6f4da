package pgcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"runtime/debug"
	"slices"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/cli"
)

// exitAbortRecovery makes PostgreSQL stop. PostgreSQL interprets every code from 1 to 125 as the
// end of the WAL, and would open the database without the remaining commits.
const exitAbortRecovery = 255

// endOfWAL marks the only error for which restore_command may exit with 1.
type endOfWAL struct{ error }

// Execute is cli.Execute, with the exit codes that PostgreSQL needs if it runs the command line as
// its restore_command. That must not depend on the line being valid, so it is no hook of wal-get.
func Execute(ctx context.Context, root *cobra.Command, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	if !isRestoreCommand(args) {
		code, _ := cli.Execute(ctx, root, args, stdin, stdout, stderr) // it has reported the error
		return code
	}
	return asRestoreCommand(stderr, func() error {
		_, err := cli.Execute(ctx, root, args, stdin, stdout, stderr)
		return err
	})
}

// isRestoreCommand also recognizes a mistyped command, by the paths that PostgreSQL passes.
func isRestoreCommand(args []string) bool {
	return slices.Contains(args, "pg") && slices.Contains(args, "wal-get") ||
		slices.ContainsFunc(args, func(arg string) bool {
			return filepath.Base(arg) == "RECOVERYXLOG" || filepath.Base(arg) == "RECOVERYHISTORY"
		})
}

// asRestoreCommand runs a command that reports its own error, and returns an exit code for
// PostgreSQL.
func asRestoreCommand(stderr io.Writer, execute func() error) (code int) {
	// Go exits with 2 if it runs out of memory, or if another goroutine panics. Abort instead,
	// because PostgreSQL would read code 2 as the end of the WAL.
	debug.SetTraceback("crash")
	defer func() {
		if p := recover(); p != nil {
			fmt.Fprintf(stderr, "btrlog: panic: %v\n%s", p, debug.Stack())
			code = exitAbortRecovery
		}
	}()
	switch err := execute(); {
	case err == nil:
		return cli.ExitOK
	case errors.As(err, &endOfWAL{}):
		return cli.ExitFailure
	}
	return exitAbortRecovery
}
