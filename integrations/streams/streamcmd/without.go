//go:build nostreams

package streamcmd

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/own"
)

// Commands returns hidden commands that explain why this build lacks them.
func Commands() (all []*cobra.Command) {
	for _, name := range []string{"group", "export", "proof"} {
		all = append(all, &cobra.Command{Use: name, Hidden: true, DisableFlagParsing: true,
			RunE: func(*cobra.Command,
				[]string) error {
				return errors.New("this program was built with the tag nostreams")
			}})
	}
	return all
}

// Formats returns none, so this build refuses to copy a log with such objects.
func Formats() []own.Format { return nil }
