//go:build nocsi || nomount || !linux

package csicmd

import (
	"errors"

	"github.com/spf13/cobra"
)

// Command returns a hidden command that explains why this build cannot serve volumes.
func Command() *cobra.Command {
	return &cobra.Command{
		Use: "csi", Hidden: true, DisableFlagParsing: true,
		RunE: func(*cobra.Command, []string) error {
			return errors.New("this program cannot serve volumes; that needs Linux and a build " +
				"without the tags nocsi and nomount")
		},
	}
}
