// Package index remembers the records of all logs, for those who need them again and again: the
// healer, the surveys, and the count of a tenant's logs. A refresh costs one request for every
// thousand names, and one for each record that has changed. So a tombstone is read only once.
//
// The healer's leader also stores its index, and any other process begins with that copy, which
// works while the leader is down. Tombstones stay, because a late DELETE could hit a new log of the
// same name. No list of each node's logs is stored, because every open would have to write it.
//
// # Invariants
//
//   - An entry is what the record said at some moment, and has that record's version (IX1). So a
//     listing shows whether it is still true, whatever became of the bucket meanwhile.
//   - An entry never replaces one whose read began later (IX2).
//   - The index only schedules work and describes the cluster (IX3). Whoever moves a log or deletes
//     an object reads the log's record first.
package index

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/base/inorder"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Index is safe for concurrent use. It makes up to meta.Config.Ahead requests at once, and reports
// each to timelimit.Progress.
type Index struct {
	catalog *meta.Catalog
	prefix  string

	mu        sync.Mutex
	slots     map[string]slot
	ensembles map[string]*ensemble
	clock     uint64 // orders the reads and the listings
	changes   uint64
	listing   Listing
	recalled  bool // the stored index has been read, or found missing
}

// slot is what the index knows about one name.
type slot struct {
	version meta.Version
	log     *Log   // nil for a tombstone
	read    uint64 // when its read began, by Index.clock
	listed  uint64 // when the latest listing began that has shown it
}

// ensemble is an ensemble that has been read, or is being read.
type ensemble struct {
	members protocol.Ensemble // nil during the read
	read    chan struct{}     // closed at its end
}

// Listing describes the circumstances of a refresh.
type Listing struct {
	At time.Time // when it began
	// Disks is a digest of the nodes' incarnations at that time.
	Disks uint64
}

// NewListing describes a refresh that begins now, in a cluster of the given nodes.
func NewListing(now time.Time, nodes []meta.NodeRecord) Listing {
	l := Listing{At: now}
	for i := range nodes {
		if nodes[i].State != meta.Retired {
			l.Disks += uint64(nodes[i].Incarnation) // they are random
		}
	}
	return l
}

// New returns an empty index of the logs whose names begin with prefix. It makes no request.
func New(catalog *meta.Catalog, prefix string) *Index {
	return &Index{catalog: catalog.ForScans(), prefix: prefix, recalled: prefix != "",
		slots: map[string]slot{}, ensembles: map[string]*ensemble{}}
}

// Logs returns the live logs, in no particular order.
func (x *Index) Logs() []*Log {
	x.mu.Lock()
	defer x.mu.Unlock()
	var logs []*Log
	for _, s := range x.slots {
		if s.log != nil {
			logs = append(logs, s.log)
		}
	}
	return logs
}

// Find returns the live log with the given name, or nil.
func (x *Index) Find(name string) *Log {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.slots[name].log
}

// Names returns the number of live logs and tombstones.
func (x *Index) Names() int {
	x.mu.Lock()
	defer x.mu.Unlock()
	return len(x.slots)
}

// Changes returns how many new versions the index has read.
func (x *Index) Changes() uint64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.changes
}

// Listing describes the latest refresh that has succeeded. It is zero if there was none.
func (x *Index) Listing() Listing {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.listing
}

func (x *Index) tick() uint64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.clock++
	return x.clock
}

// Read reads one record, and returns the live log or nil. If the record is unusable, the log's Err
// says why. Errors: meta.ErrUnavailable.
func (x *Index) Read(ctx context.Context, name string) (*Log, error) {
	began := x.tick()
	record, err := x.catalog.Load(ctx, name)
	next := slot{version: meta.VersionOf(record.ETag), read: began}
	missing := errors.Is(err, meta.ErrNotFound)
	if err == nil {
		next.log = Summarize(&record)
		next.log.members, err = x.members(ctx, next.log.Ensemble)
		next.log.share()
	}
	switch {
	case errors.Is(err, meta.ErrUnavailable):
		return nil, err
	case err != nil && !missing:
		// Without a version, each refresh tries again. The damage may be in the ensemble's object.
		next = slot{log: &Log{Name: name, err: err}, read: began}
	}
	timelimit.Progress(ctx)
	return x.put(name, next), nil
}

// members returns an ensemble. All its logs share one copy, and one read.
func (x *Index) members(ctx context.Context, id string) (protocol.Ensemble, error) {
	for id != "" {
		x.mu.Lock()
		e, begun := x.ensembles[id]
		if !begun {
			e = &ensemble{read: make(chan struct{})}
			x.ensembles[id] = e
		}
		members := e.members
		x.mu.Unlock()
		switch {
		case members != nil:
			return members, nil
		case !begun:
			return x.readEnsemble(ctx, id, e)
		}
		select {
		case <-e.read: // after a failure, this caller tries for itself
		case <-ctx.Done():
			return nil, &meta.Error{Op: "load", Object: "ensemble " + id, Kind: meta.ErrUnavailable, Err: ctx.Err()}
		}
	}
	return nil, nil
}

func (x *Index) readEnsemble(ctx context.Context, id string, e *ensemble) (protocol.Ensemble, error) {
	members, err := x.catalog.LoadEnsemble(ctx, id)
	x.mu.Lock()
	defer x.mu.Unlock()
	e.members = members
	if err != nil {
		delete(x.ensembles, id)
	}
	close(e.read)
	return members, err
}

// put stores the result of a read, and returns the log that the index has then.
func (x *Index) put(name string, next slot) *Log {
	x.mu.Lock()
	defer x.mu.Unlock()
	old := x.slots[name]
	switch {
	case old.read > next.read: // IX2
		return old.log
	case next.version == 0 && next.log == nil: // no object has this name
		delete(x.slots, name)
		return nil
	case next.log != nil && old.log != nil && !old.log.HasRole && next.version != 0 && next.version == old.version:
		next.log.change = old.log.change // the record has not changed, but says more than the stored index
	case next.version != 0 && next.version == old.version:
		next.log = old.log
	case next.log != nil:
		x.changes++
		next.log.change = x.changes
	}
	next.listed = old.listed
	x.slots[name] = next
	return next.log
}

// ReadAll reads the named records, and calls visit with each live log, in the order of the names.
// The function may be nil. Errors: meta.ErrUnavailable.
func (x *Index) ReadAll(ctx context.Context, names []string, visit func(*Log)) error {
	return each(ctx, x.catalog.Ahead(), names, x.Read, func(log *Log) {
		if log != nil && visit != nil {
			visit(log)
		}
	})
}

// each calls work for several inputs at once, and done for each result, in order.
func each[In, Out any](
	ctx context.Context, atOnce int, inputs []In, work func(context.Context, In) (Out, error), done func(Out),
) error {
	all := func(yield func(In, error) bool) {
		for _, in := range inputs {
			if !yield(in, nil) {
				return
			}
		}
	}
	for r := range inorder.Map(ctx, min(atOnce, len(inputs)), all, work) {
		if r.Last { // the context has ended
			return &meta.Error{Op: "list", Object: "logs", Kind: meta.ErrUnavailable, Err: r.Err}
		}
		if r.Err != nil {
			return r.Err
		}
		done(r.Out)
	}
	return nil
}

// Refresh lists all names, and reads the records that have changed. After an error, the index keeps
// what it has read. Errors: meta.ErrUnavailable.
func (x *Index) Refresh(ctx context.Context, now Listing) error {
	began := x.tick()
	changed, err := x.list(ctx, began)
	if err != nil {
		return err
	}
	changed = append(changed, x.unlisted(began)...)
	slices.SortFunc(changed, func(a, b meta.Listed) int { return cmp.Compare(a.Name, b.Name) })
	read := func(ctx context.Context, l meta.Listed) (*Log, error) {
		if x.has(l) { // a concurrent refresh has read it
			timelimit.Progress(ctx)
			return nil, nil
		}
		return x.Read(ctx, l.Name)
	}
	if err := each(ctx, x.catalog.Ahead(), changed, read, func(*Log) {}); err != nil {
		return err
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.listing = now
	return nil
}

func (x *Index) has(l meta.Listed) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return l.Version != 0 && x.slots[l.Name].version == l.Version
}

// unlisted returns the names that a listing has left out. Either the listing lags, or the bucket
// has lost them, and only a read can tell.
func (x *Index) unlisted(began uint64) (names []meta.Listed) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for name, s := range x.slots {
		if max(s.listed, s.read) < began {
			names = append(names, meta.Listed{Name: name})
		}
	}
	return names
}

// ReadRoles reads the records whose role may differ from their entry's although no node can tell:
// a switch is at work on them, or the entry lacks its role. In a cluster without a mirror, it reads
// only the first kind. Errors: meta.ErrUnavailable.
func (x *Index) ReadRoles(ctx context.Context) error {
	logs := x.Logs()
	mirrored := slices.ContainsFunc(logs, func(log *Log) bool { return log.Mark.Kind == meta.MirrorMark })
	var names []string
	for _, log := range logs {
		moving := log.Role == meta.Sealed || log.Role == meta.Promoting
		if moving || mirrored && !log.HasRole && log.err == nil {
			names = append(names, log.Name)
		}
	}
	return x.ReadAll(ctx, names, nil)
}
