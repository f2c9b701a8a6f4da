// Package meta stores BtrLog's cluster, node, ensemble and log metadata in an object store. It
// coordinates through conditional writes, so BtrLog needs no other metadata service. In this
// package, "record" means one of these metadata objects:
//
//	<root>/cluster.json           the cluster's id and format level
//	<root>/access.json            tenants, quotas and revoked credentials
//	<root>/healer.json            the lease of the node that leads the healing
//	<root>/nodes/<node>.json      a node's addresses and the incarnation of its disk
//	<root>/nodes/<node>.full      the node has as many logs as it may
//	<root>/ensembles/<hash>.json  an immutable list of nodes with their incarnations
//	<root>/logs/<name>.json       a log's metadata record, which decides who owns the log
//	<root>/ids/<id>.json          the claim of a log id; never deleted, so no id is reused
//	<root>/deleted/<id>.json      a deleted log whose name has been reused
//	<root>/index/logs             a copy of what the logs' records say; see package index
//
// The package maintains these invariants:
//
//   - Only the swap function changes a record (ME1). It validates the change (invariants.go) and
//     then writes conditionally. The condition is either that the record is absent, or that it
//     still matches the version that was read.
//   - The body of every write carries a fresh nonce, so an ETag never repeats (ME2). The nonce is
//     needed because real object stores derive the ETag from the body. If a body repeated, a
//     delayed write against its old ETag could succeed.
//   - The outcome of a write is never guessed (ME3). After an unknown outcome or a 412, swap
//     rereads the record (P1). A 412 is not conclusive, because an SDK's retry can turn a lost
//     reply into a 412. After a 409 or 503, swap retries.
//   - A change is recomputed from the most recently read record (ME4). A concurrent change to
//     another field, such as the trim point, is therefore merged and never overwritten.
//   - An epoch has one owner, identified by the nonce written with it (ME5). Every later write by
//     that owner requires the epoch and the nonce to be unchanged.
//
// A Catalog starts no goroutines unless Config.Ahead is above 1. It gets its clock, its sleep
// function and its random numbers from its Config, so a simulator can control them.
package meta

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// FormatVersion is the newest record version that this program reads and writes. Each record is
// written in the lowest version that can represent it. An older program therefore rejects only the
// records that it must not modify: those that use newer features.
//
//	1  all kinds of record
//	2  a log with lost ranges; a node whose incarnation was used by two processes; a cluster
//	   above format level 1 (see package release)
//	3  a log that maintenance has opened, or that waits for a resize; a node with NodeNotes
//	4  a log with holds
//	5  a log with a mark
//	6  a log with a role
//	7  a log with a generation
//	8  a log with a declaration
const FormatVersion = 8

const (
	firstVersion = 1
	lostVersion  = 2
	splitVersion = 2
	levelVersion = 2
	healVersion  = 3
	holdVersion  = 4
	markVersion  = 5
	roleVersion  = 6
	ownerVersion = 7
	wholeVersion = 8
)

// Limits.
const (
	// maxLogBytes limits a log's metadata record. It allows for MaxHistory entries of about 60
	// bytes each, MaxLost ranges, and the other fields.
	maxLogBytes = 5 << 20
	// maxSmallBytes bounds all other records.
	maxSmallBytes = 64 << 10
	// maxAttempts limits the attempts of one call, in case its context has no deadline. With
	// backoff, the attempts take about two minutes.
	maxAttempts = 150
	minPause    = 10 * time.Millisecond
	maxPause    = time.Second
	// pruneHistoryAbove is the history length above which Trim also prunes the history.
	pruneHistoryAbove = 1024
)

// Error kinds. Each kind calls for a different reaction from the caller.
var (
	// ErrNotFound means that the log, node or ensemble does not exist.
	ErrNotFound = errors.New("not found")
	// ErrExists means that the name is in use, or that the node is running elsewhere. Choose
	// another name.
	ErrExists = errors.New("exists already")
	// ErrDeleted means that the log was deleted. A new log with the same name is a different log.
	ErrDeleted = errors.New("log was deleted")
	// ErrFenced means that another writer owns the log, so the caller must stop. Error.Epoch is the
	// owner's epoch.
	ErrFenced = errors.New("another writer owns the log")
	// ErrHeld means that a hold forbids the trim or the deletion. Nothing was changed.
	ErrHeld = errors.New("held")
	// ErrTrimmed means that a hold came too late. Nothing was changed.
	ErrTrimmed = errors.New("trimmed")
	// ErrLongHistory means that the log's history has at least Raise.Longest entries. Nothing was
	// changed.
	ErrLongHistory = errors.New("the log's record lists too many takeovers")
	// ErrInvalid means that the argument or the change is not allowed. Fix the program or the
	// command.
	ErrInvalid = errors.New("invalid")
	// ErrUnavailable means that the store is unreachable or rejects requests. The call had no
	// effect. Retry later.
	ErrUnavailable = errors.New("metadata store unavailable, nothing was applied")
	// ErrUnknown means that the call timed out, and the change may or may not have been applied.
	// Retry with the same arguments, including the nonce.
	ErrUnknown = errors.New("outcome unknown")
	// ErrCorrupt means that the record is malformed. Such a record is never overwritten; an
	// operator must inspect it.
	ErrCorrupt = errors.New("record damaged")
	// ErrNewer means that a newer release wrote the record. Upgrade this program.
	ErrNewer = errors.New("record has a newer format")
	// ErrLevel means that this program does not support the cluster's format level. The error
	// message says which release is needed.
	ErrLevel = errors.New("this release does not support the cluster's format level")
)

// Error is the error type that all Catalog methods return.
type Error struct {
	Op     string         // for example "raise epoch"
	Object string         // log "orders", node "n1", …
	Kind   error          // one of the Err variables
	Epoch  protocol.Epoch // the owner's epoch, set with ErrFenced
	Held   protocol.LSN   // the first held record, set with ErrHeld
	Err    error          // the cause; may be nil

	tombstone bool // ErrNotFound is for a log whose record says that it was deleted
}

// ErrTombstone is no kind. It matches an error that rests on the record of a log's deletion, and
// not merely on a missing object.
var ErrTombstone = errors.New("the log's deletion is on record")

// Is lets errors.Is match ErrTombstone.
func (e *Error) Is(target error) bool {
	return target == ErrTombstone && (e.tombstone || e.Kind == ErrDeleted)
}

func (e *Error) Error() string {
	s := fmt.Sprintf("metadata: %s %s: %v", e.Op, e.Object, e.Kind)
	if e.Kind == ErrFenced {
		s += fmt.Sprintf(" (epoch %d)", e.Epoch)
	}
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

// Config configures a Catalog. Random and Now have no defaults, so that tests always control them.
type Config struct {
	// Root is the key prefix of all records, without a trailing slash; may be empty.
	Root string
	// Random returns 64 random bits for ids and nonces. In production it must use a cryptographic
	// source. Calls are serialised.
	Random func() uint64
	// Now returns the wall-clock time for the timestamps in records. The timestamps are
	// informational only.
	Now func() time.Time
	// Sleep waits for d or until ctx ends, and then returns an error. Nil means retry.Sleep.
	Sleep func(ctx context.Context, d time.Duration) error
	// Ahead is the number of records that Logs and Nodes read concurrently. With 0 or 1, they read
	// sequentially on the caller's goroutine.
	Ahead int
	// Polls makes takeovers and the lease retry a refused write often at first. Stores that limit
	// the writes to one object need it.
	Polls bool
}

// Catalog reads and writes the metadata of one cluster. It is safe for concurrent use.
type Catalog struct {
	cfg   Config
	scans bool // see ForScans
	*shared
}

// shared is the part of a Catalog that WithAhead does not copy.
type shared struct {
	store objstore.Store

	randomMu sync.Mutex

	reads, lists, creates, swaps atomic.Int64

	level atomic.Int64 // see Level

	mu        sync.Mutex
	ensembles map[string]protocol.Ensemble // never evicted: ensembles are immutable and small
}

// New returns a Catalog on store. It makes no request.
func New(store objstore.Store, cfg Config) (*Catalog, error) {
	if cfg.Random == nil || cfg.Now == nil {
		return nil, fmt.Errorf("metadata: Config lacks Random or Now")
	}
	if cfg.Sleep == nil {
		cfg.Sleep = retry.Sleep
	}
	if cfg.Root != "" {
		if err := objstore.CheckKey(cfg.Root); err != nil {
			return nil, fmt.Errorf("metadata: root %q: %w", cfg.Root, err)
		}
		if len(cfg.Root) > objstore.MaxKeyBytes/2 {
			return nil, fmt.Errorf("metadata: root has %d bytes, the limit is %d",
				len(cfg.Root), objstore.MaxKeyBytes/2)
		}
		cfg.Root += "/"
	}
	return &Catalog{cfg: cfg, shared: &shared{store: store, ensembles: make(map[string]protocol.Ensemble)}}, nil
}

// WithAhead returns a view of the Catalog with another Config.Ahead.
func (c *Catalog) WithAhead(n int) *Catalog {
	view := *c
	view.cfg.Ahead = n
	return &view
}

// Ahead returns Config.Ahead.
func (c *Catalog) Ahead() int { return c.cfg.Ahead }

// Requests counts the requests that a Catalog made to the store, retries included.
type Requests struct {
	Reads   int64 // GET
	Lists   int64 // LIST
	Creates int64 // PUT if absent
	Swaps   int64 // PUT if match: the compare-and-swaps
}

// Requests returns the counters.
func (c *Catalog) Requests() Requests {
	return Requests{c.reads.Load(), c.lists.Load(), c.creates.Load(), c.swaps.Load()}
}

// Nonce returns a new nonce for RaiseEpoch: 128 random bits in hex.
func (c *Catalog) Nonce() string { return fmt.Sprintf("%016x%016x", c.random(), c.random()) }

func (c *Catalog) random() uint64 {
	c.randomMu.Lock()
	defer c.randomMu.Unlock()
	return c.cfg.Random()
}

// pause sleeps before attempt n+1 (n ≥ 1). The backoff is exponential, and its upper half is
// randomised so that competing writers do not collide again.
func (c *Catalog) pause(ctx context.Context, n int) error {
	d := min(minPause<<min(n-1, 20), maxPause)
	d = d/2 + time.Duration(c.random()%uint64(d/2+1))
	return c.cfg.Sleep(ctx, d)
}

// lastFailure returns the error to report for a read that was repeated. An attempt that the end of
// ctx has cut short says nothing about the store, so the one before it counts.
func lastFailure(ctx context.Context, earlier, err error) error {
	if ctx.Err() != nil && earlier != nil {
		return earlier
	}
	return err
}

// CheckName validates a log name or a node id. A valid name has 1 to 128 bytes from [A-Za-z0-9._-],
// and begins and ends with a letter or digit.
func CheckName(name string) error {
	if name == "" || len(name) > protocol.MaxNameBytes {
		return fmt.Errorf("name %.40q has %d bytes; 1 to %d are allowed", name, len(name), protocol.MaxNameBytes)
	}
	for i, c := range name {
		alnum := c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9'
		inner := i > 0 && i < len(name)-1
		if !alnum && !(inner && (c == '.' || c == '_' || c == '-')) {
			if c == '.' || c == '_' || c == '-' {
				return fmt.Errorf("name %q begins or ends with %q; a letter or digit is needed there", name, c)
			}
			return fmt.Errorf("name %q contains %q; letters, digits, '.', '_' and '-' are allowed", name, c)
		}
	}
	return nil
}

// Root returns the prefix of the cluster's keys, which is empty or ends in a slash.
func (c *Catalog) Root() string { return c.cfg.Root }
