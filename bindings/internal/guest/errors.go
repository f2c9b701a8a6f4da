package guest

import (
	"errors"
	"fmt"
	"slices"

	"github.com/btrlog/btrlog"
)

var (
	errKindShort = errors.New("the buffer is too short")
	errKindEnd   = errors.New("the end of the scan")

	// errAgain makes the caller come back through Resume.
	errAgain     = errors.New("the call is still in progress")
	errClosed    = Refuse(btrlog.ErrClosed, "the handle, or its client, was closed")
	errWrongKind = Refuse(btrlog.ErrInvalid, "this kind of handle does not have the operation")
	errShort     = &btrlog.Error{Kind: errKindShort, Op: "next"}
	errEnd       = &btrlog.Error{Kind: errKindEnd, Op: "next"}
)

// kinds is indexed by btrlog_code.
var kinds = []error{
	1: btrlog.ErrFenced, btrlog.ErrWriterActive, btrlog.ErrUnavailable, btrlog.ErrOverloaded, btrlog.ErrDenied,
	btrlog.ErrWindowFull, btrlog.ErrTrimmed, btrlog.ErrDataLoss, btrlog.ErrTooLarge, btrlog.ErrNotFound,
	btrlog.ErrExists, btrlog.ErrClosed, btrlog.ErrInvalid, btrlog.ErrKey, btrlog.ErrTampered,
	17: errKindShort, errKindEnd, btrlog.ErrHeld,
}

// Refuse returns the error of a call that had no effect.
func Refuse(kind error, format string, args ...any) error {
	return &btrlog.Error{Kind: kind, Op: "call", Err: fmt.Errorf(format, args...)}
}

// Details returns the fields of an error. The caller must not change them.
func Details(err error) *btrlog.Error {
	if e, ok := err.(*btrlog.Error); ok && e.Kind != nil && slices.Contains(kinds, e.Kind) {
		return e
	}
	return &btrlog.Error{Kind: btrlog.ErrUnavailable, Op: "call", Unknown: true, Err: err}
}

// Code returns a btrlog_code, or −1 if the call must be resumed.
func Code(err error) int {
	switch err {
	case nil:
		return 0
	case errAgain:
		return -1
	}
	return slices.Index(kinds, Details(err).Kind)
}

func is(err, kind error) bool { return err != nil && Details(err).Kind == kind }

// interrupted returns the error of a wait that ended before anything was done.
func interrupted(op string, cause error) error {
	return &btrlog.Error{Kind: btrlog.ErrUnavailable, Op: op, Retryable: true, Err: cause}
}
