package objstore

import (
	"context"
	"errors"
	"fmt"

	"github.com/btrlog/btrlog/internal/base/retry"
)

// Error kinds. Each kind calls for a different reaction from the caller. Test for them with
// errors.Is.
var (
	// ErrNotFound means that the store itself says that the object does not exist.
	ErrNotFound = errors.New("object not found")
	// ErrPrecondition means that the condition failed and the request was not applied (412). From
	// Put, that is only the store's word, which a bucket's policy can cause too; [Write] checks it.
	// If an earlier attempt had an unknown outcome, the condition may have failed because that
	// attempt was applied. Read the object to find out.
	ErrPrecondition = errors.New("condition does not hold")
	// ErrConflict means that another write to the key is in flight (409). The request was not
	// applied, and the object may or may not exist. Retry.
	ErrConflict = errors.New("conflicting write in flight")
	// ErrUnavailable means that the store cannot serve the request now (503, no connection, no
	// space). The request was definitely not applied. Retry with backoff.
	ErrUnavailable = errors.New("store unavailable, not applied")
	// ErrUnknown means that the request may have been applied, or may be applied later. Before you
	// act on this error, read the object to check its state.
	ErrUnknown = errors.New("outcome unknown")
	// ErrDamaged means that the object exists but is corrupt. Retrying does not help. Restore the
	// object or read another copy.
	ErrDamaged = errors.New("object damaged")
	// ErrInvalid means that the key, metadata, range or limit is malformed, or that the store
	// rejects a write as malformed. It proves nothing about the object.
	ErrInvalid = errors.New("invalid argument")
	// ErrTooLarge means that the body or object exceeds a limit. Fix the calling program.
	ErrTooLarge = errors.New("too large")
	// ErrDenied means that access was refused (401, 403), that the bucket or its encryption key is
	// missing, or that the store rejects a valid read. Notify the operator.
	ErrDenied = errors.New("access denied")
)

// ErrDeniedToNode is the cause of an ErrUnavailable from a node that serves as a proxy. The store
// has denied the node's own read, which says nothing about the caller's credentials.
var ErrDeniedToNode = errors.New("the store denies this read to the node")

// Error is the error type that all Store methods return.
type Error struct {
	Store string // the store's String
	Op    string // put, get, head, list, delete
	Key   string // key or prefix
	Kind  error  // one of the Err variables
	Err   error  // the cause; may be nil
}

func (e *Error) Error() string {
	s := fmt.Sprintf("objstore %s: %s %q: %v", e.Store, e.Op, e.Key, e.Kind)
	if e.Err != nil {
		s += ": " + e.Err.Error()
	}
	return s
}

// Unwrap returns the kind and the cause, so that errors.Is matches both.
func (e *Error) Unwrap() []error {
	if e.Err == nil {
		return []error{e.Kind}
	}
	return []error{e.Kind, e.Err}
}

// Retryable reports whether the same request can safely be sent again after a pause.
func Retryable(err error) bool {
	return errors.Is(err, ErrConflict) || errors.Is(err, ErrUnavailable)
}

// MayBeLifted reports whether the store has turned a write away in a way that lasts until an
// operator acts, as a policy, a quota or a missing bucket does. The write was not applied. A
// command should fail with the error. A program that is under way should report it, and retry
// slowly.
func MayBeLifted(err error) bool {
	var e *Error
	return errors.As(err, &e) && (e.Op == "put" || e.Op == "delete") && (e.Kind == ErrDenied || e.Kind == ErrInvalid)
}

// Lost reports whether the error of a read proves that the object is missing or damaged. After any
// other error the object may be intact, and nothing may be given up or deleted on its account.
func Lost(err error) bool {
	kind := kindOf(err)
	return kind == ErrNotFound || kind == ErrDamaged
}

// Answered reports whether the result of a request shows a working store: success, a failed
// condition, a race with another write, or an object that is [Lost]. Any other error means that the
// store is failing.
func Answered(err error) bool {
	kind := kindOf(err)
	return err == nil || Lost(err) || kind == ErrPrecondition || kind == ErrConflict
}

// kindOf returns the kind of the outermost Error. Its cause may be an error of another request.
func kindOf(err error) error {
	if e := (*Error)(nil); errors.As(err, &e) {
		return e.Kind
	}
	return err
}

// CheckContext returns ErrUnavailable, wrapping the context's error, if ctx has ended. Backends
// call it before sending a request.
func CheckContext(ctx context.Context, store, op, key string) error {
	if retry.Ended(ctx) != nil {
		return &Error{Store: store, Op: op, Key: key, Kind: ErrUnavailable, Err: ctx.Err()}
	}
	return nil
}
