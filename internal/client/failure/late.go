package failure

import (
	"errors"
	"fmt"
)

// AfterFence adds to a refusal of the gate that it has come too late for the log's writer. Other
// errors stay as they are.
func AfterFence(err error) error {
	if kind, _, _ := KindOf(err); kind != ErrHeld && kind != ErrInvalid {
		return err
	}
	var refusal *Error
	errors.As(Wrap("", "", err), &refusal)
	late := *refusal
	late.Op = ""
	late.Err = fmt.Errorf("%w; the log changed meanwhile, and its writer is fenced", refusal.Err)
	return &late
}
