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

// isHalfway reports whether a library has marked its error so, because only it knows how far it has
// come.
func isHalfway(err error) bool {
	var marked interface{ IsHalfway() bool }
	return errors.As(err, &marked) && marked.IsHalfway()
}
