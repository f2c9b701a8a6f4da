package cli

import (
	"errors"

	"github.com/btrlog/btrlog"
)

// Halfway marks the error of a command that has already changed something. Another's change can
// make a later step invalid, but ExitUsage would tell a script that nothing was done.
func Halfway(err error) error {
	if !errors.Is(err, btrlog.ErrInvalid) {
		return err
	}
	return &Coded{Err: err, Code: ExitFailure}
}
