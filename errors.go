package btrlog

import (
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// These are the kinds of error. Test for a kind with [errors.Is]. For details, use [errors.As] with
// an [*Error].
var (
	// ErrFenced means that another writer has opened the log. Stop writing, and open the log again
	// only if this process should own it. An Append that returns ErrFenced has written nothing. If
	// Sync or Close returns it, the outcome of uncommitted records is unknown: the new writer may
	// or may not have recovered them.
	ErrFenced = failure.ErrFenced
	// ErrWriterActive means that another writer is active or is opening the log. An open returns it
	// only if WriterOptions.IfSilentFor is set. Nothing was changed. The message names that
	// writer's Config.Opener.
	ErrWriterActive = failure.ErrWriterActive
	// ErrUnavailable means that the object store or a quorum of log nodes did not reply in time.
	// Error.Missing names the nodes. Retry if Error.Retryable is set.
	ErrUnavailable = failure.ErrUnavailable
	// ErrOverloaded means that the tenant has used up a quota, or that the nodes refused a read
	// because their queues are full. Wait for Error.RetryAfter, if it is set, and then retry at a
	// lower rate. A call that is over the quota waits automatically if its deadline leaves enough
	// time, and otherwise fails at once.
	ErrOverloaded = failure.ErrOverloaded
	// ErrDenied means that the credentials are missing, expired or revoked, or that they do not
	// allow the operation. Any call can fail with it. If nodes stop accepting the credentials while
	// a call is waiting for those nodes, the error matches both ErrUnavailable and ErrDenied. The
	// call can then succeed once the credentials have been replaced.
	ErrDenied = failure.ErrDenied
	// ErrWindowFull means that too many records or bytes are uncommitted. No LSN was assigned. Call
	// Sync, then retry.
	ErrWindowFull = failure.ErrWindowFull
	// ErrTrimmed means that Trim or retention has removed the records. Error.To is the last trimmed
	// LSN.
	ErrTrimmed = failure.ErrTrimmed
	// ErrHeld means that a [Hold] forbids a trim, a discard or a deletion. Nothing was removed. The
	// message names the hold, and [Error.From] is the first record that it keeps.
	ErrHeld = failure.ErrHeld
	// ErrDataLoss means that committed records are missing from both the nodes and the archive.
	// Error.From and Error.To give the range. Alert an operator.
	ErrDataLoss = failure.ErrDataLoss
	// ErrTooLarge means that a record or batch exceeds a limit. No LSN was assigned, and retrying
	// does not help.
	ErrTooLarge = failure.ErrTooLarge
	// ErrNotFound means that the log does not exist, or that the LSN is not committed yet.
	ErrNotFound = failure.ErrNotFound
	// ErrExists means that a log with this name already exists. Nothing was changed.
	ErrExists = failure.ErrExists
	// ErrClosed means that this process has closed the Client or Writer. An operation that starts
	// after the close has no effect. If Sync or Writer.Close returns ErrClosed, the outcome of
	// uncommitted records is unknown until the log is opened again.
	ErrClosed = failure.ErrClosed
	// ErrInvalid means that an argument or option is not allowed. The operation was not performed,
	// and retrying does not help.
	ErrInvalid = failure.ErrInvalid
)

// ErrDeleted matches an [ErrNotFound] for a log whose deletion is on record. It is never the Kind
// of an error. ErrNotFound alone may also mean that the object store lacks some of the log's
// metadata, as after an incomplete restore. So test for ErrDeleted before you remove anything
// because a log is gone.
var ErrDeleted = meta.ErrTombstone

// ErrReplaced matches the error of a call that names a log by its ID, if another log has that log's
// name by now. It is never the Kind of an error. The other log was not touched.
var ErrReplaced = meta.ErrReplaced

// ErrWrongKind matches an [ErrInvalid] for a log whose [Mark] names another kind of program. It is
// never the Kind of an error. Nothing was changed, and nobody was fenced.
var ErrWrongKind = meta.ErrWrongKind

// ErrNotFinalized matches an [ErrInvalid] for what the cluster's format level does not allow yet.
// It is never the Kind of an error.
var ErrNotFinalized = meta.ErrNotFinalized

// ErrReadOnly matches an [ErrInvalid] for a log whose [Role] is not Writable, and the [ErrFenced]
// of a writer whose log has moved to another cluster. It is never the Kind of an error. The message
// names the log's home. It also matches the [ErrUnavailable] of [Client.Home] during a switch.
var ErrReadOnly = meta.ErrReadOnly

// ErrUndecided matches an [ErrUnavailable] for a log whose writer failed during an append, so that
// the nodes that reply cannot tell where it ends. It is never the Kind of an error. Error.From and
// Error.To are the LSNs in doubt. The next [Client.OpenWriter] decides them.
var ErrUndecided = failure.ErrUndecided

// ErrStaleCopy matches an [ErrUnavailable] for a read that relies on the end of a mirror's copy, if
// that copy is not following its original, or is more than a minute behind. It is never the Kind of
// an error. Such reads are [Reader.Tail], a scan without an end, and a [Reader.Seek] that finds
// nothing. Read the log in its home, which the message names, or set [Config.AcceptLag].
var ErrStaleCopy = failure.ErrStaleCopy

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
	return (&failure.Error{
		Kind: e.Kind, Op: e.Op, Log: e.Log,
		From: protocol.LSN(e.From), To: protocol.LSN(e.To), Epoch: protocol.Epoch(e.Epoch),
		Unknown: e.Unknown, Retryable: e.Retryable, RetryAfter: e.RetryAfter,
		Missing: e.Missing, Replaced: e.Replaced, Incompatible: e.Incompatible, Err: e.Err,
	}).Error()
}

// Unwrap returns the kind and the cause, so that [errors.Is] matches both.
func (e *Error) Unwrap() []error {
	if e.Err == nil {
		return []error{e.Kind}
	}
	return []error{e.Kind, e.Err}
}

// public converts an error of internal/client. It returns all other errors, and nil, unchanged.
func public(err error) error {
	e, ok := err.(*failure.Error)
	if !ok {
		return err
	}
	return &Error{
		Kind: e.Kind, Op: e.Op, Log: e.Log,
		From: LSN(e.From), To: LSN(e.To), Epoch: Epoch(e.Epoch),
		Unknown: e.Unknown, Retryable: e.Retryable, RetryAfter: e.RetryAfter,
		Missing: e.Missing, Replaced: e.Replaced, Incompatible: e.Incompatible, Err: public(e.Err),
	}
}

// lasting is the public form of an inner error that never changes. Callers always get the same
// value, and only the first call allocates.
type lasting struct {
	once sync.Once
	err  error
}

func (l *lasting) public(err error) error {
	if err == nil {
		return nil
	}
	l.once.Do(func() { l.err = public(err) })
	return l.err
}
