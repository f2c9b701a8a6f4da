package cli

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"runtime/debug"
	"slices"
)

// exitAbortRecovery makes PostgreSQL stop. PostgreSQL interprets every code from 1 to 125 as the
// end of the WAL, and would open the database without the remaining commits.
const exitAbortRecovery = 255

// endOfWAL marks the only error for which restore_command may exit with 1.
type endOfWAL struct{ error }

// AsEndOfWAL marks err as the end of the WAL.
func AsEndOfWAL(err error) error { return endOfWAL{err} }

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
		return ExitOK
	case errors.As(err, &endOfWAL{}):
		return ExitFailure
	}
	return exitAbortRecovery
}
