//go:build nopg

package main

import (
	"errors"

	"github.com/spf13/cobra"
)

// pgCommand exits with 255, because PostgreSQL interprets a lower exit code from wal-get as the end
// of the WAL. It would then finish its recovery without the remaining commits.
func pgCommand() *cobra.Command {
	return &cobra.Command{
		Use: "pg", Hidden: true, DisableFlagParsing: true,
		RunE: func(*cobra.Command, []string) error {
			return &coded{errors.New("this program was built without PostgreSQL support (build tag nopg)"), 255}
		},
	}
}
