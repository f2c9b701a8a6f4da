// Package halfway marks the error of a call that has already changed something. Another's change
// can make a later step invalid, but the exit code for bad input would tell a script that nothing
// was done.
package halfway

import "errors"

type markedError struct{ error }

func (e markedError) Unwrap() error { return e.error }

// Mark returns an error with the same text and kind, or nil if err is nil.
func Mark(err error) error {
	if err == nil {
		return nil
	}
	return markedError{err}
}

// Is reports whether an error has the mark.
func Is(err error) bool { return errors.As(err, new(markedError)) }
