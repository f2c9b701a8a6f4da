//go:build nomount || !linux

package mountcmd

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/own"
)

// Command returns a hidden command that explains why this build cannot mount.
func Command() *cobra.Command {
	return &cobra.Command{
		Use: "mount", Hidden: true, DisableFlagParsing: true,
		RunE: func(*cobra.Command, []string) error {
			return errors.New("this program cannot mount; that needs Linux and a build without the tag nomount")
		},
	}
}

// Formats returns none, so this build refuses to copy a log with such objects.
func Formats() []own.Format { return nil }
