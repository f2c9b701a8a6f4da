package btrlog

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
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// These are the kinds of error. Test for a kind with [errors.Is]. For details, use [errors.As] with
// an [*Error].
var (
	// ErrFenced means that another writer has opened the log. Stop writing, and open the log again
	// only if this process should own it. An Append that returns ErrFenced has written nothing. If
	// Sync or Close returns it, the outcome of uncommitted records is unknown: the new writer may
	// or may not have recovered them.
	ErrFenced = errors.New("fenced by a newer writer")
	// ErrWriterActive means that another writer is active or is opening the log. An open returns it
	// only if WriterOptions.IfSilentFor is set. Nothing was changed. The message names that
	// writer's Config.Opener.
	ErrWriterActive = errors.New("another writer is active")
	// ErrUnavailable means that the object store or a quorum of log nodes did not reply in time.
	// Error.Missing names the nodes. Retry if Error.Retryable is set.
	ErrUnavailable = errors.New("unavailable")
	// ErrOverloaded means that the tenant has used up a quota, or that the nodes refused a read
	// because their queues are full. Wait for Error.RetryAfter, if it is set, and then retry at a
	// lower rate. A call that is over the quota waits automatically if its deadline leaves enough
	// time, and otherwise fails at once.
	ErrOverloaded = errors.New("overloaded")
	// ErrDenied means that the credentials are missing, expired or revoked, or that they do not
	// allow the operation. Any call can fail with it. If nodes stop accepting the credentials while
	// a call is waiting for those nodes, the error matches both ErrUnavailable and ErrDenied. The
	// call can then succeed once the credentials have been replaced.
	ErrDenied = transport.ErrDenied
	// ErrWindowFull means that too many records or bytes are uncommitted. No LSN was assigned. Call
	// Sync, then retry.
	ErrWindowFull = errors.New("append window is full")
	// ErrTrimmed means that Trim or retention has removed the records. Error.To is the last trimmed
	// LSN.
	ErrTrimmed = errors.New("trimmed")
	// ErrDataLoss means that committed records are missing from both the nodes and the archive.
	// Error.From and Error.To give the range. Alert an operator.
	ErrDataLoss = errors.New("committed records are lost")
	// ErrTooLarge means that a record or batch exceeds a limit. No LSN was assigned, and retrying
	// does not help.
	ErrTooLarge = errors.New("too large")
	// ErrNotFound means that the log does not exist, or that the LSN is not committed yet.
	ErrNotFound = errors.New("not found")
	// ErrExists means that a log with this name already exists. Nothing was changed.
	ErrExists = errors.New("exists already")
	// ErrClosed means that this process has closed the Client or Writer. An operation that starts
	// after the close has no effect. If Sync or Writer.Close returns ErrClosed, the outcome of
	// uncommitted records is unknown until the log is opened again.
	ErrClosed = errors.New("closed")
	// ErrInvalid means that an argument or option is not allowed. The operation was not performed,
	// and retrying does not help.
	ErrInvalid = errors.New("invalid")
)

// Error is the type of every error that this package returns.
type Error struct {
	// Kind is one of the Err variables.
	Kind error
	// Op names the operation that failed, for example "open writer".
	Op string
	// Log is the log's name. It is empty if the operation does not concern a log.
	Log string
	// From and To are the first and last affected LSN, or zero if not applicable.
	From, To LSN
	// Epoch is the writer's epoch, or zero if not applicable. For ErrFenced, it is the new owner's
	// epoch if that is known.
	Epoch Epoch
	// Unknown is true if the operation may have taken effect, or may still do so. If Unknown is
	// false, the operation definitely did not take effect.
	Unknown bool
	// Retryable is true if the same call may succeed later. It is always safe to repeat Sync, Read,
	// Tail, OpenWriter and Delete. A failed Append assigns no LSN, so repeating it cannot duplicate
	// a record.
	Retryable bool
	// RetryAfter, if not zero, is the time until the tenant's quota allows the call again.
	RetryAfter time.Duration
	// Missing lists the log nodes that sent no usable reply.
	Missing []string
	// Replaced lists the nodes in Missing that now run with a different data directory. Waiting for
	// them does not help. Adopt them with WriterOptions.Replace once enough other nodes reply.
	Replaced []string
	// Incompatible lists the nodes in Missing that use another protocol version, belong to another
	// cluster, or disagree with the client about credentials. It maps each node's name to the
	// reason. Waiting for these nodes does not help.
	Incompatible map[string]string
	// Err is the underlying cause. It may be nil.
	Err error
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
	case meta.ErrNotFound, meta.ErrExists, meta.ErrInvalid, meta.ErrFenced:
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

// kindOf classifies an error from a lower layer.
func kindOf(err error) (kind error, unknown, retryable bool) {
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
	case errors.Is(err, meta.ErrExists):
		return ErrExists, false, false
	case errors.Is(err, meta.ErrInvalid), errors.Is(err, protocol.ErrPosition):
		return ErrInvalid, false, false
	case errors.Is(err, meta.ErrUnknown):
		return ErrUnavailable, true, true
	case retryAfter(err) > 0:
		return ErrOverloaded, false, true
	case errors.Is(err, ErrDenied), errors.Is(err, auth.ErrNoTLS), errors.As(err, new(*auth.Refusal)):
		return ErrDenied, false, false
	case errors.Is(err, meta.ErrCorrupt), errors.Is(err, meta.ErrNewer), errors.Is(err, meta.ErrLevel),
		errors.Is(err, archive.ErrTooNew):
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

// wrap converts err to an *Error for the given operation. It returns nil if err is nil.
func wrap(op, log string, err error) error {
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
	kind, unknown, retryable := kindOf(err)
	out := &Error{Kind: kind, Op: op, Log: log, Unknown: unknown, Retryable: retryable, Err: err,
		RetryAfter: retryAfter(err)}
	var m *meta.Error
	if errors.As(err, &m) {
		out.Epoch = Epoch(m.Epoch)
	}
	if e != nil {
		out.From, out.To, out.Epoch, out.Missing, out.Replaced = e.From, e.To, e.Epoch, e.Missing, e.Replaced
		out.Incompatible, out.RetryAfter = e.Incompatible, e.RetryAfter
	}
	return out
}

func invalid(op, log, format string, args ...any) error {
	return &Error{Kind: ErrInvalid, Op: op, Log: log, Err: fmt.Errorf(format, args...)}
}

// waitError returns the error for a wait that timed out or was cancelled.
func waitError(op, log string, ctx context.Context, format string, args ...any) *Error {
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

func isUnavailable(err error) bool {
	kind, _, _ := kindOf(err)
	return errors.Is(kind, ErrUnavailable)
}
