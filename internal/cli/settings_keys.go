package cli

import (
	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
)

// BorrowKeys returns the keys of the setting key-file, or nil without one. It is for a command that
// stores records but has no flags for a connection.
func BorrowKeys(cmd *cobra.Command) (*btrlog.KeyRing, error) {
	c, err := configOf(cmd)
	if err != nil {
		return nil, err
	}
	path, _ := c.Lookup("key-file")
	if path == "" {
		return nil, nil
	}
	return btrlog.LoadKeyRing(path)
}
