// Package takeover is all that acquires an epoch of a log: the opens of writers, moves, discards
// and deletions. It has no socket, goroutine or clock of its own, so the client and the simulator
// run the same code, each with its Host.
//
// An intent (intent.go, discard.go, delete.go) makes a plan for each open that it needs. A plan
// takes one attempt, or a few (retry.go). An attempt acquires one epoch and chooses the nodes
// (attempt.go). Its Call then drives a protocol.Opener, which fences the nodes and repairs the
// tail, and installs the epoch (call.go).
package takeover

import (
	"context"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Host is all that a takeover needs beside the catalog.
type Host interface {
	Clock
	Directory
	Network
	Records
	Observer
}

// Clock lets a takeover wait.
type Clock interface {
	Now() protocol.Time
	// Deadline returns when ctx ends. A slow object store may postpone that.
	Deadline(ctx context.Context) protocol.Time
	Sleep(ctx context.Context, d time.Duration) error
	// Beside starts work that runs beside the caller.
	Beside(ctx context.Context, work func(context.Context)) Task
}

// Task is the work that Clock.Beside has started.
type Task interface {
	Wait()
	// Stop ends the work early, and returns when it is over.
	Stop()
}

// Directory knows the registered nodes.
type Directory interface {
	NodeRecords(ctx context.Context) ([]meta.NodeRecord, error)
	Candidates(ctx context.Context) ([]placement.Node, error)
	// EnsembleOf returns the present incarnations of the named nodes, in canonical order.
	EnsembleOf(ctx context.Context, names []string) (protocol.Ensemble, error)
	// FirstLayoutAmong places a log that has no nodes yet. If records is nil, it reads them.
	FirstLayoutAmong(ctx context.Context, rec *meta.LogRecord, records []meta.NodeRecord) (placement.Layout, error)
	// CheckApart refuses a move that would put a write quorum on one machine.
	CheckApart(ctx context.Context, from, to placement.Layout) error
}

// Network reaches the nodes.
type Network interface {
	// Locate may look up addresses that will soon be needed.
	Locate(ctx context.Context, e protocol.Ensemble)
	// RollCall returns the incarnation with which each node replies, or zero if it does not. It
	// stops waiting once enough nodes have replied with the expected one.
	RollCall(ctx context.Context, log protocol.LogID, e protocol.Ensemble, enough int) []protocol.Incarnation
	// Ask sends each member its request, unless that is nil, and returns the replies that come.
	Ask(ctx context.Context, e protocol.Ensemble, request func(member int) protocol.Request) []protocol.Message
	// RequireSilence returns ErrWriterActive unless the owner in rec has been silent for so long.
	RequireSilence(ctx context.Context, rec *meta.LogRecord, need time.Duration) error
	// Dial connects an attempt to its nodes. It completes cfg with the sizes of messages and the
	// zone, which depend on the paths.
	Dial(ctx context.Context, members protocol.Ensemble, cfg *protocol.OpenerConfig) Link
}

// Link carries the messages of one Call.
type Link interface {
	// Attach begins to pass replies to Call.Handle, and timeouts to Call.Tick. After them, the link
	// calls Call.Advance.
	Attach(call *Call)
	// Push calls Call.Advance too.
	Push()
	// Wait returns true once Call.Advance has, and false if ctx ends first.
	Wait(ctx context.Context) bool
	// Repeat sends m to the nodes that have replied.
	Repeat(m *protocol.Open)
	// Absent names the members that have not replied, and those of them that have another disk.
	Absent() (missing, replaced []string)
	Close()
}

// Records reads a log without fencing anybody.
type Records interface {
	// CheckKeys returns an error unless the client could append to the log with the keys it has.
	CheckKeys(rec *meta.LogRecord) error
	// Archive returns the archive for a log's objects, and the scan of its records.
	Archive(log protocol.LogID) (*archive.Archive, archive.Scan, error)
	// ListingLag is how long an archived object may be missing from listings.
	ListingLag() time.Duration
	// Archived returns a log's history, and the LSN through which its nodes call it archived.
	Archived(ctx context.Context, name string) (protocol.History, protocol.LSN, error)
	// Tail returns the end of a log, if the nodes can soon tell it.
	Tail(ctx context.Context, rec *meta.LogRecord) (tail protocol.LSN, known bool)
	// Vanished returns the last records of a log with positions, if they are gone but not on record
	// as lost. It believes no listing from before the time "listed".
	Vanished(ctx context.Context, rec *meta.LogRecord, tail protocol.LSN, listed protocol.Time) (
		protocol.LostRanges, error)
}

// Observer learns what takeovers do.
type Observer interface {
	// Attempting is called before an open asks for its epoch, and its result at the end.
	Attempting(nonce string) (ended func(*Result, error))
	// Rescued says that a log is below its profile now, and needs the healer.
	Rescued(name string)
	Warn(message string, args ...any)
}

// Live is the writer that reopens its log.
type Live interface {
	// Raise completes the request for a new epoch.
	Raise(meta.Raise) meta.Raise
	// TokenTaken tells the writer its new epoch, before any node learns of it.
	TokenTaken(meta.Owner) error
	// Committed returns the writer's watermark.
	Committed() protocol.LSN
	// Reached tells the writer how far the open of an epoch has come. Any goroutine may call it.
	Reached(step Step, epoch protocol.Epoch, target protocol.Ensemble)
}

// Step is how far an open has come.
type Step uint8

// The steps of an open, in order.
const (
	Acquiring  Step = iota // it writes to the object store, and no node knows of it
	Fencing                // it asks the nodes for their promises
	Fenced                 // no earlier epoch can commit any more
	Installing             // it writes to the object store again
)
