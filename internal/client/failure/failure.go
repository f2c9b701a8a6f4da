// Package failure classifies and words the errors of the client. Package btrlog converts them to
// its own Error at the border.
package failure

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/client/encrypt"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/httpstore"
)

// Package btrlog exports and documents these kinds of error.
var (
	ErrFenced       = errors.New("fenced by a newer writer")
	ErrWriterActive = errors.New("another writer is active")
	ErrUnavailable  = errors.New("unavailable")
	ErrOverloaded   = errors.New("overloaded")
	ErrDenied       = transport.ErrDenied
	ErrWindowFull   = errors.New("append window is full")
	ErrTrimmed      = errors.New("trimmed")
	ErrHeld         = errors.New("held")
	ErrDataLoss     = errors.New("committed records are lost")
	ErrTooLarge     = errors.New("too large")
	ErrNotFound     = errors.New("not found")
	ErrExists       = errors.New("exists already")
	ErrClosed       = errors.New("closed")
	ErrInvalid      = errors.New("invalid")
	ErrKey          = errors.New("wrong or missing key")
	ErrTampered     = encrypt.ErrTampered
)

// ErrUndecided is a cause of ErrUnavailable. Package btrlog documents it.
var ErrUndecided = errors.New("the end of the log is undecided")

// ErrStaleCopy is a cause of ErrUnavailable. Package btrlog documents it.
var ErrStaleCopy = errors.New("this copy may lack records")

// Error is the inner form of btrlog.Error, which documents the exported fields.
type Error struct {
	Kind         error
	Op           string
	Log          string
	From, To     protocol.LSN
	Epoch        protocol.Epoch
	Unknown      bool
	Retryable    bool
	RetryAfter   time.Duration
	Missing      []string
	Replaced     []string
	Incompatible map[string]string
	Err          error
}

// Error describes the operation, the cause and any missing nodes.
func (e *Error) Error() string {
	var b strings.Builder
	b.WriteString("btrlog: ")
	b.WriteString(e.Op)
	if e.Log != "" {
		fmt.Fprintf(&b, " of log %q", e.Log)
	}
	fmt.Fprintf(&b, ": %v", e.Kind)
	var about []string
	switch {
	case e.From != 0 && e.To > e.From:
		about = append(about, fmt.Sprintf("LSNs %d to %d", e.From, e.To))
	case e.From != 0:
		about = append(about, fmt.Sprintf("LSN %d", e.From))
	}
	if e.Epoch != 0 {
		about = append(about, fmt.Sprintf("epoch %d", e.Epoch))
	}
	if len(about) > 0 {
		fmt.Fprintf(&b, " (%s)", strings.Join(about, ", "))
	}
	if e.Unknown {
		b.WriteString("; the outcome is unknown")
	}
	if why := e.causeText(); why != "" {
		b.WriteString(": " + why)
	}
	if e.RetryAfter > 0 {
		fmt.Fprintf(&b, "; retry in %v", e.RetryAfter.Round(time.Microsecond))
	}
	silent := slices.DeleteFunc(slices.Clone(e.Missing), func(n string) bool {
		return slices.Contains(e.Replaced, n) || e.Incompatible[n] != ""
	})
	if len(silent) > 0 {
		fmt.Fprintf(&b, "; no answer from %s", strings.Join(silent, ", "))
	}
	for _, n := range slices.Sorted(maps.Keys(e.Incompatible)) {
		fmt.Fprintf(&b, "; %s: %s", n, e.Incompatible[n])
	}
	for _, n := range e.Replaced {
		fmt.Fprintf(&b, "; %s (running, but with a different data directory: once the others answer, "+
			"adopt it with WriterOptions.Replace{%q: %[1]q})", n, n)
	}
	return b.String()
}

// causeText returns the message of the cause, without repeating the kind.
func (e *Error) causeText() string {
	if e.Err == nil {
		return ""
	}
	var store *objstore.Error
	if (e.Kind == ErrDenied || e.Kind == ErrOverloaded) && errors.As(e.Err, &store) && store.Err != nil {
		return store.Err.Error() // the node's reason says it all
	}
	if m, ok := e.Err.(*meta.Error); ok {
		return e.metadataText(m)
	}
	text := e.Err.Error()
	for _, known := range []error{e.Kind, protocol.ErrTooLarge, protocol.ErrFenced, protocol.ErrWindowFull} {
		if rest, ok := strings.CutPrefix(text, known.Error()); ok && errors.Is(e, known) &&
			(rest == "" || strings.HasPrefix(rest, ": ")) {
			text = strings.TrimPrefix(rest, ": ")
		}
	}
	return text
}

// metadataText formats a metadata error without repeating the operation, log or kind of e.
func (e *Error) metadataText(m *meta.Error) string {
	for { // the innermost error is the most specific
		inner, ok := m.Err.(*meta.Error)
		if !ok {
			break
		}
		m = inner
	}
	var parts []string
	if m.Object != fmt.Sprintf("log %q", e.Log) {
		parts = append(parts, m.Object)
	}
	switch m.Kind {
	case meta.ErrNotFound, meta.ErrExists, meta.ErrInvalid, meta.ErrFenced, meta.ErrHeld, meta.ErrTrimmed:
		if m.Kind.Error() != e.Kind.Error() && !errors.Is(e.Kind, ErrFenced) {
			parts = append(parts, m.Kind.Error())
		}
	case meta.ErrUnavailable, meta.ErrUnknown: // the store's error already includes the kind
		if m.Err == nil {
			parts = append(parts, m.Kind.Error())
		}
	default:
		parts = append(parts, m.Kind.Error())
	}
	if m.Err != nil {
		parts = append(parts, m.Err.Error())
	}
	return strings.Join(parts, ": ")
}

// Reworded returns an error that wraps err and has the given message.
func Reworded(text string, err error) error { return &rewordedError{text, err} }

// rewordedError wraps an error and replaces its message.
type rewordedError struct {
	text string
	err  error
}

func (p *rewordedError) Error() string { return p.text }

func (p *rewordedError) Unwrap() error { return p.err }

// Unwrap returns the kind and the cause, so that [errors.Is] matches both.
func (e *Error) Unwrap() []error {
	if e.Err == nil {
		return []error{e.Kind}
	}
	return []error{e.Kind, e.Err}
}

// KindOf classifies an error from a lower layer.
func KindOf(err error) (kind error, unknown, retryable bool) {
	var e *Error
	switch {
	case errors.As(err, &e):
		return e.Kind, e.Unknown, e.Retryable
	case errors.Is(err, protocol.ErrNotOnRecord):
		return ErrInvalid, false, false
	case errors.Is(err, meta.ErrFenced), errors.Is(err, protocol.ErrFenced), errors.Is(err, protocol.ErrConflict):
		return ErrFenced, false, false
	case errors.Is(err, meta.ErrNotFound), errors.Is(err, meta.ErrDeleted), errors.Is(err, protocol.ErrDeleted):
		return ErrNotFound, false, false
	case errors.Is(err, meta.ErrHeld):
		return ErrHeld, false, true
	case errors.Is(err, meta.ErrTrimmed):
		return ErrTrimmed, false, false
	case errors.Is(err, meta.ErrExists):
		return ErrExists, false, false
	case errors.Is(err, meta.ErrInvalid), errors.Is(err, protocol.ErrPosition):
		return ErrInvalid, false, false
	case errors.Is(err, meta.ErrUnknown):
		return ErrUnavailable, true, true
	case RetryAfter(err) > 0:
		return ErrOverloaded, false, true
	case errors.Is(err, ErrDenied), errors.Is(err, auth.ErrNoTLS), errors.As(err, new(*auth.Refusal)):
		return ErrDenied, false, false
	case meta.Unusable(err), errors.Is(err, meta.ErrLevel), errors.Is(err, archive.ErrTooNew):
		return ErrUnavailable, false, false
	case errors.Is(err, protocol.ErrWindowFull):
		return ErrWindowFull, false, true
	case errors.Is(err, protocol.ErrTooLarge):
		return ErrTooLarge, false, false
	case errors.Is(err, protocol.ErrQuorumLost):
		return ErrUnavailable, false, false
	}
	return ErrUnavailable, false, true
}

// Wrap converts err to an *Error for the given operation. It returns nil if err is nil.
func Wrap(op, log string, err error) error {
	if err == nil {
		return nil
	}
	var e *Error
	if direct, ok := err.(*Error); ok && direct.Op == "" { // from a step shared by several operations
		out := *direct
		out.Op, out.Log = op, log
		return &out
	}
	if errors.As(err, &e) && e.Log == log { // its Op is more specific
		return e
	}
	kind, unknown, retryable := KindOf(err)
	out := &Error{Kind: kind, Op: op, Log: log, Unknown: unknown, Retryable: retryable, Err: err,
		RetryAfter: RetryAfter(err)}
	var m *meta.Error
	if errors.As(err, &m) {
		out.Epoch, out.From = m.Epoch, m.Held
	}
	if e != nil {
		out.From, out.To, out.Epoch, out.Missing, out.Replaced = e.From, e.To, e.Epoch, e.Missing, e.Replaced
		out.Incompatible, out.RetryAfter = e.Incompatible, e.RetryAfter
	}
	return out
}

// Invalid returns an error of the kind ErrInvalid.
func Invalid(op, log, format string, args ...any) error {
	return &Error{Kind: ErrInvalid, Op: op, Log: log, Err: fmt.Errorf(format, args...)}
}

// Waited returns the error for a wait that timed out or was cancelled.
func Waited(op, log string, ctx context.Context, format string, args ...any) *Error {
	cause := context.Cause(ctx)
	if cause == nil {
		cause = context.DeadlineExceeded
	}
	return &Error{
		Kind:      ErrUnavailable,
		Op:        op,
		Log:       log,
		Retryable: true,
		Err:       fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), cause),
	}
}

// IsUnavailable reports whether KindOf classifies err as ErrUnavailable.
func IsUnavailable(err error) bool {
	kind, _, _ := KindOf(err)
	return errors.Is(kind, ErrUnavailable)
}

// Closed returns the error for an operation that began after a close.
func Closed(op, log string) error { return &Error{Kind: ErrClosed, Op: op, Log: log} }

// RetryAfter returns how long to wait if err reports an exceeded quota, or zero if err has another
// cause.
func RetryAfter(err error) time.Duration {
	var quota *httpstore.QuotaError
	if errors.As(err, &quota) {
		return quota.RetryAfter
	}
	return 0
}

// Decrypting converts the error of a Decrypter.
func Decrypting(op, log string, lsn protocol.LSN, err error) error {
	e := &Error{Kind: ErrKey, Op: op, Log: log, From: lsn, To: lsn, Err: err}
	if errors.Is(err, ErrTampered) {
		e.Kind = ErrTampered
	}
	return e
}
