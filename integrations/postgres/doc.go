// Package postgres keeps the write-ahead log (WAL) of an unmodified PostgreSQL server in BtrLog.
// The command "btrlog pg" is built on it. It supports PostgreSQL 15 and later.
//
//	primary ──WAL──► Receiver ──► log nodes ──► object store
//	   ▲                │             │              │
//	   └──── flush ─────┘             └─► Snapshot ◄─┘──► WAL files for recovery
//
// A [Receiver] acts as a synchronous standby. It reports WAL as flushed once a quorum of log nodes
// has it on disk. A [Snapshot] turns the log back into the files that PostgreSQL expects.
// [Promote] brings a standby to the end of the log, and a [Sender] streams the log to standbys.
//
// The receiver appends whatever WAL has arrived as one record, without a timer. The database's
// identity and timeline histories are records too, so a fenced receiver cannot change them. It
// encodes its own status updates, because pglogrepl replaces a zero apply position with the write
// position, which would falsely confirm commits under remote_apply.
//
// # Three kinds of number
//
// An [LSN] is a byte offset in PostgreSQL's WAL. The same LSN can occur on more than one timeline.
// A btrlog.Position counts all WAL bytes in the log, so it never decreases. A btrlog.LSN numbers
// the log's records. The log contains a catalog that maps timelines and LSNs to positions.
package postgres

import "errors"

// These errors need a decision from an operator, so retrying does not help. Test for them with
// errors.Is. Errors of the log, the object store and the server are wrapped unchanged.
var (
	// ErrWrongServer means that the log belongs to another database cluster, or that the server's
	// version is not supported. Use another log or another server.
	ErrWrongServer = errors.New("wrong server")
	// ErrWrongLog means that the log contains something other than PostgreSQL WAL.
	ErrWrongLog = errors.New("not a PostgreSQL log")
	// ErrDiverged means that the server's WAL does not continue the WAL in the log. Find out
	// whether the server or the log is right before you accept the server.
	ErrDiverged = errors.New("the server has diverged from the log")
	// ErrGap means that a range of WAL is missing. Recovery cannot cross it, so take a new backup.
	ErrGap = errors.New("WAL is missing")
	// ErrSealed means that another standby is being promoted. Leave this one a standby.
	ErrSealed = errors.New("the log is sealed for another standby")
	// ErrUnprotected means that the primary may have acknowledged commits that the log lacks.
	ErrUnprotected = errors.New("commits do not have to wait for the log")
	// ErrNoFile means that a WAL file was never written. This is the normal end of a recovery.
	ErrNoFile = errors.New("no such WAL file")
)
