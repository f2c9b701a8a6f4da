//go:build nopg

package pgcmd

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/own"
)

// Command exits with 255, because PostgreSQL interprets a lower exit code from wal-get as the end
// of the WAL. It would then finish its recovery without the remaining commits.
func Command() *cobra.Command {
	return &cobra.Command{
		Use: "pg", Hidden: true, DisableFlagParsing: true,
		RunE: func(*cobra.Command, []string) error {
			return &cli.Coded{Code: 255,
				Err: errors.New("this program was built without PostgreSQL support (build tag nopg)")}
		},
	}
}

// Formats returns none, so this build refuses to copy a log with such objects.
func Formats() []own.Format { return nil }
