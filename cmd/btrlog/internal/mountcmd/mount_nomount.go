//go:build nomount || !linux

package mountcmd

import (
	"errors"

	"github.com/spf13/cobra"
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
