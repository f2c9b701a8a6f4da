// Package proxy decides what an authenticated client may do through a node's store proxy. A client
// never has direct access to the objects. Each key has a class, and each class allows only certain
// requests:
//
//	key below the root         read                     write
//	cluster.json, nodes/       anyone                   admin: format level, node state
//	access.json                monitor                  admin
//	revocations.json           read; see excerpts.go    nobody
//	receipts/                  admin                    mirror: its receipt
//	ensembles/                 anyone                   append: a valid new ensemble
//	logs/, ids/, deleted/      any operation on the log the operation that the write amounts to
//	index/                     as for all of logs/      nobody
//	arch/<id>/                 read on the log          nobody
//	pack/                      mirror on all logs       nobody
//	view/<id>/pack/            read on the log          nobody
//	<other directory>/<id>/    read on the log          append adds, trim destroys; see objects.go
//	anything else              admin                    admin, except for the nodes' own objects
//
// No client may delete metadata or archived objects. The nodes garbage-collect them. The logs of
// Kafka's gateways also need the operation mirror; see gateways.go.
package proxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/audit"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/node/reserved"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// Rate names one of a tenant's rate limits.
type Rate uint8

// The rates that the proxy charges.
const (
	Opens Rate = iota
	ReadBytes
	WrittenBytes
)

// Caller is an authenticated client, as the node sees it.
type Caller interface {
	Identity() *auth.Identity
	// Take charges a request to the caller's quota. If the quota is used up, it returns an
	// *httpstore.QuotaError.
	Take(r Rate, cost int64) error
	// Charge charges the caller's quota for work that was already admitted.
	Charge(r Rate, cost int64)
	// MaxLogs returns the number of logs that the caller's tenant may have, or 0 for no limit.
	MaxLogs() int64
	// Audit records an action. It fills in the time, the node and the caller.
	Audit(e audit.Event)
	// Refused counts a refusal.
	Refused(err error)
}

type callerKey struct{}

// WithCaller returns a context whose requests are checked against c. If a request's context has no
// caller, a Store performs no checks. The node must therefore refuse unauthenticated clients before
// their requests reach the Store.
func WithCaller(ctx context.Context, c Caller) context.Context {
	return context.WithValue(ctx, callerKey{}, c)
}

// Store is an object store that enforces its callers' grants. It is safe for concurrent use.
type Store struct {
	objstore.Store
	root     string // empty, or ends in a slash
	catalog  *meta.Catalog
	archive  *archive.Archive
	census   *census
	reserved *reserved.Guard

	mu       sync.Mutex
	names    map[protocol.LogID]string // a cache, or nil; an id never changes its name
	creating map[string]chan struct{}  // by tenant; full while it creates a log
}

const (
	// maxNames bounds the cache of log names.
	maxNames = 1 << 16
	// namesAge is how long the cache lasts. The proxy does not see every deletion, so it drops all
	// names. A log that is still in use then costs one more read.
	namesAge = 10 * time.Minute
)

// New returns a Store for the cluster at root. The catalog and the archive must use the same store
// and root.
func New(store objstore.Store, root string, catalog *meta.Catalog, a *archive.Archive, guard *reserved.Guard) *Store {
	if root != "" {
		root += "/"
	}
	return &Store{Store: ownStore{store}, root: root, catalog: catalog, archive: a, reserved: guard,
		creating: map[string]chan struct{}{}, census: newCensus(catalog)}
}

// request is one call with a caller.
type request struct {
	*Store
	ctx     context.Context
	by      Caller
	id      *auth.Identity
	op, key string
	path    string // the key relative to the root
}

// begin returns nil if the call has no caller.
func (s *Store) begin(ctx context.Context, op, key string) *request {
	by, _ := ctx.Value(callerKey{}).(Caller)
	if by == nil {
		return nil
	}
	id := by.Identity().AsClient()
	// The handler has checked that the key is below the root.
	return &request{s, ctx, by, id, op, key, strings.TrimPrefix(key, s.root)}
}

// fail converts the error of a check to the store's error type. The request was not applied.
func (r *request) fail(err error) error {
	kind := objstore.ErrDenied
	switch {
	case errors.Is(err, objstore.ErrPrecondition):
		kind = objstore.ErrPrecondition
	case errors.Is(err, objstore.ErrNotFound), errors.Is(err, meta.ErrNotFound):
		kind = objstore.ErrNotFound
	case errors.Is(err, meta.ErrUnavailable), errors.Is(err, archive.ErrUnavailable), objstore.Retryable(err):
		kind = objstore.ErrUnavailable
	case errors.Is(err, meta.ErrCorrupt), errors.Is(err, archive.ErrDamaged), errors.Is(err, objstore.ErrDamaged):
		kind = objstore.ErrDamaged
	case errors.Is(err, objstore.ErrInvalid):
		kind = objstore.ErrInvalid
	case errors.Is(err, meta.ErrInvalid):
		err = auth.Refuse(auth.Forbidden, "%v", err)
		fallthrough
	default:
		r.by.Refused(err)
		return Refusal(kind, err)
	}
	return r.as(kind, err)
}

// Refusal returns a store error of the given kind. The error's message contains only the reason,
// because the client adds the operation and the kind itself.
func Refusal(kind, reason error) error {
	return plainError{&objstore.Error{Store: "of the node", Op: "serve", Kind: kind, Err: reason}}
}

type plainError struct{ err *objstore.Error }

func (e plainError) Error() string { return e.err.Err.Error() }
func (e plainError) Unwrap() error { return e.err }

// need returns a refusal unless the caller has one of ops.
func (r *request) need(ops auth.Ops) error {
	if r.id.Has(ops) {
		return nil
	}
	return r.id.Forbid(fmt.Sprintf("%s %s without the operation %s", r.op, r.path, anyOf(ops)))
}

func anyOf(ops auth.Ops) string { return strings.ReplaceAll(ops.String(), ",", " or ") }

// needOn is like need, but checks the operations on one log. The log's id is at the start of the
// argument rest.
func (r *request) needOn(ops auth.Ops, rest string) error {
	if err := r.needGrantOn(ops, rest); err != nil {
		return err
	}
	return r.checkGateways(rest)
}

// needGrantOn is like needOn, but does not ask whose log it is.
func (r *request) needGrantOn(ops auth.Ops, rest string) error {
	if err := r.need(ops); err != nil || r.id.CoversAll() {
		return err
	}
	log, ok := logOf(rest)
	if !ok {
		return r.id.Forbid(r.op + " " + r.path)
	}
	name, err := r.nameOf(log)
	if errors.Is(err, meta.ErrNotFound) || err == nil && !r.id.Covers(name) {
		return r.id.Forbid("use log " + log.String())
	}
	return err
}

// logOf parses the log id in "<id>/…" or "<id>.json".
func logOf(rest string) (protocol.LogID, bool) {
	if len(rest) < 17 || rest[16] != '/' && rest[16:] != ".json" {
		return 0, false
	}
	id, err := strconv.ParseUint(rest[:16], 16, 64)
	return protocol.LogID(id), err == nil && protocol.LogID(id).String() == rest[:16]
}

func (r *request) nameOf(log protocol.LogID) (name string, err error) {
	r.mu.Lock()
	name = r.names[log]
	r.mu.Unlock()
	if name != "" {
		return name, nil
	}
	if name, err = r.catalog.NameOf(r.ctx, log); err != nil {
		return "", err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.names == nil {
		r.names = map[protocol.LogID]string{}
		time.AfterFunc(namesAge, r.Store.dropNames)
	}
	if len(r.names) >= maxNames {
		clear(r.names)
	}
	r.names[log] = name
	return name, nil
}

func (s *Store) dropNames() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.names = nil
}

// mayRead checks a read of the key, or a listing of everything that starts with it.
func (r *request) mayRead() error {
	class, rest := meta.Classify(r.path)
	switch class {
	case meta.ClusterObject, meta.NodeObject, meta.EnsembleObject:
		return nil
	case meta.PolicyObject:
		return r.need(auth.Monitor)
	case meta.LogObject:
		name, ok := meta.RecordName(rest)
		if r.id.Has(auth.AnyOnLog|auth.Monitor) && (r.id.CoversAll() || ok && r.id.Covers(name)) {
			return nil
		}
		return r.id.Forbid(fmt.Sprintf("use log %q", name))
	case meta.ClaimObject, meta.DeletedObject:
		return r.needGrantOn(auth.AnyOnLog, rest)
	}
	if r.path == meta.RevocationsName && r.op == "get" {
		return r.mayReadRevocations()
	}
	if strings.HasPrefix(r.path, meta.IndexDir) && r.id.Has(auth.AnyOnLog|auth.Monitor) && r.id.CoversAll() &&
		r.seesTopics() {
		return nil
	}
	if _, ok := logOf(rest); ok || isArchive(r.path) {
		if strings.HasPrefix(r.path, archive.PackDir) {
			rest = "" // a pack belongs to no single log
		}
		return r.needOn(auth.Read, rest)
	}
	return r.need(auth.Admin)
}

func isArchive(path string) bool {
	return strings.HasPrefix(path, archive.SegmentDir) || strings.HasPrefix(path, archive.PackDir) ||
		strings.HasPrefix(path, archive.ViewDir)
}

// view returns the log and the real key if the request is for a view of packs.
func (r *request) view() (log protocol.LogID, key string, ok bool) {
	rest, ok := strings.CutPrefix(r.path, archive.ViewDir)
	if !ok {
		return 0, r.key, false
	}
	if log, ok = logOf(rest); !ok || !strings.HasPrefix(rest[17:], archive.PackDir) {
		return 0, r.key, false // no such object exists
	}
	return log, r.root + rest[17:], true
}

// Get implements objstore.Store. All reads count towards the read quota, except reads of metadata.
// Without this exception, a reader could use up the quota and block its tenant's takeovers.
func (s *Store) Get(ctx context.Context, key string, rng objstore.Range) (io.ReadCloser, objstore.Info, error) {
	r := s.begin(ctx, "get", key)
	if r == nil {
		return s.Store.Get(ctx, key, rng)
	}
	err := r.mayRead()
	class, _ := meta.Classify(r.path)
	if err == nil && class == meta.NotMetadata {
		err = r.by.Take(ReadBytes, 0)
	}
	if err != nil {
		return nil, objstore.Info{}, r.unchecked(err)
	}
	var body io.ReadCloser
	var info objstore.Info
	if excerpt := r.excerpt(); excerpt != nil {
		body, info, err = r.serve(excerpt, rng)
	} else if r.hidesTopic() {
		body, info, err = r.getWithoutTopic(rng)
	} else if log, pack, ok := r.view(); !ok {
		body, info, err = s.Store.Get(ctx, key, rng)
	} else if body, info, err = s.archive.GetPackView(ctx, pack, log, rng); err != nil {
		err = r.unviewed(err)
	}
	if err == nil && class == meta.NotMetadata {
		from, to, _ := rng.Resolve(info.Size)
		r.by.Charge(ReadBytes, to-from)
	}
	return body, info, err
}

// Head implements objstore.Store.
func (s *Store) Head(ctx context.Context, key string) (objstore.Info, error) {
	if r := s.begin(ctx, "head", key); r != nil {
		if err := r.mayRead(); err != nil {
			return objstore.Info{}, r.unchecked(err)
		}
		_, key, _ = r.view()
	}
	return s.Store.Head(ctx, key)
}

// List implements objstore.Store. A listing of logs shows only those that the caller's grant
// covers.
func (s *Store) List(ctx context.Context, prefix, after string, limit int) (objstore.Page, error) {
	r := s.begin(ctx, "list", prefix)
	if r == nil {
		return s.Store.List(ctx, prefix, after, limit)
	}
	class, rest := meta.Classify(r.path)
	if class == meta.LogObject && r.id.Has(auth.AnyOnLog) && !r.id.CoversAll() {
		return r.listLogs(rest, after, limit)
	}
	if class == meta.ClusterObject || class == meta.PolicyObject {
		r.path += "*" // as a prefix, it could match other objects
	}
	if err := r.mayList(); err != nil {
		return objstore.Page{}, r.fail(err)
	}
	_, packs, ok := r.view()
	if !ok {
		return s.Store.List(ctx, prefix, after, limit)
	}
	if rest, ok := strings.CutPrefix(after, prefix); ok {
		after = packs + rest
	} else if after > prefix {
		return objstore.Page{}, nil
	} else {
		after = ""
	}
	page, err := s.Store.List(ctx, packs, after, limit)
	for i := range page.Objects {
		page.Objects[i].Key = prefix + strings.TrimPrefix(page.Objects[i].Key, packs)
	}
	return page, err
}

// mayList is like mayRead, but also lets a caller find what remains of a log that it may delete.
func (r *request) mayList() error {
	if o, ok := r.besideLog(); ok && !r.id.Has(auth.Read) {
		if sweeps, err := o.maySweep(); err != nil || sweeps {
			return err
		}
	}
	return r.mayRead()
}

func (r *request) listLogs(start, after string, limit int) (objstore.Page, error) {
	dir, scope := strings.TrimSuffix(r.key, start), r.id.Scope()
	if strings.HasPrefix(scope, start) {
		start = scope
	} else if !strings.HasPrefix(start, scope) {
		return objstore.Page{}, nil
	}
	for {
		page, err := r.Store.Store.List(r.ctx, dir+start, after, limit)
		covered := page.Objects[:0]
		for _, o := range page.Objects {
			// Check each name, because the file of a log named "acme" also starts with "acme.", the
			// prefix of tenant acme.
			if name, ok := meta.RecordName(strings.TrimPrefix(o.Key, dir)); ok && r.id.Covers(name) {
				covered = append(covered, o)
			}
			after = o.Key
		}
		if err != nil || len(covered) > 0 || !page.More {
			return objstore.Page{Objects: covered, More: page.More}, err
		}
	}
}

// isNodesOwn reports whether only nodes write objects with the key, although it is not metadata.
func (r *request) isNodesOwn() bool {
	return isArchive(r.path) || strings.HasPrefix(r.path, meta.NotesDir) || strings.HasPrefix(r.path, meta.IndexDir) ||
		r.path == meta.RevocationsName
}

// mayChange checks a deletion, or a write outside the metadata, of an object that is beside no log.
func (r *request) mayChange() error {
	if class, _ := meta.Classify(r.path); class != meta.NotMetadata || r.isNodesOwn() {
		return auth.Refuse(auth.Forbidden, "no client may %s %s through a node; "+
			"that needs direct access to the object store", r.op, r.path)
	}
	return r.need(auth.Admin)
}

// Delete implements objstore.Store.
func (s *Store) Delete(ctx context.Context, key string) error {
	r := s.begin(ctx, "delete", key)
	if r == nil {
		return s.Store.Delete(ctx, key)
	}
	if o, ok := r.besideLog(); ok {
		return o.remove()
	}
	if err := r.mayChange(); err != nil {
		return r.fail(err)
	}
	return r.audited([]audit.Event{{Action: audit.DeleteObject, Detail: r.path}}, func() error {
		return s.Store.Delete(ctx, key)
	})
}

// Put implements objstore.Store.
func (s *Store) Put(
	ctx context.Context, key string, body []byte, metadata map[string]string, cond objstore.Condition,
) (info objstore.Info, err error) {
	put := func() error {
		info, err = s.Store.Put(ctx, key, body, metadata, cond)
		return err
	}
	r := s.begin(ctx, "put", key)
	if r == nil {
		err = put()
		return info, err
	}
	if class, _ := meta.Classify(r.path); class != meta.NotMetadata {
		err = r.change(body, cond, put)
		return info, err
	}
	if o, ok := r.besideLog(); ok {
		added, err := o.write(body, metadata, cond, put)
		return *cmp.Or(added, &info), err
	}
	sent := int64(len(body))
	if meta.IsReceipt(r.path) {
		body, err = r.admitReceipt(body)
	} else {
		err = r.mayChange()
	}
	if err != nil {
		return info, r.fail(err)
	}
	err = put()
	info.Size = sent // the client checks that all has arrived, and a receipt may have grown
	return info, err
}

// change works out which operations a write of metadata amounts to, checks that the caller may
// perform them, and then calls put.
func (r *request) change(body []byte, cond objstore.Condition, put func() error) error {
	needs := auth.AnyOnLog &^ auth.Read
	if class, _ := meta.Classify(r.path); class <= meta.NodeObject {
		needs = auth.Admin
	}
	if err := r.need(needs); err != nil {
		return r.fail(err)
	}
	review, err := r.catalog.Review(r.ctx, r.path, body, cond, func(log string) error {
		if r.id.Covers(log) {
			return nil
		}
		return r.id.Forbid(fmt.Sprintf("use log %q", log))
	})
	if err != nil {
		return r.fail(err)
	}
	if err := r.checkGatewaysChange(review); err != nil {
		return r.fail(err)
	}
	var events []audit.Event
	paid := true
	for _, step := range review.Steps {
		if !r.id.Has(step.Needs) {
			return r.fail(r.id.Forbid(fmt.Sprintf("use the operation %s on log %q", anyOf(step.Needs), review.Log)))
		}
		switch step.Action {
		case meta.ActionMark, audit.Install, audit.Delete, audit.Create:
			// These actions are free, because each can happen only once after a step that was
			// already charged.
		default:
			paid = false
		}
		if step.Detail != "" { // not just a preparation
			events = append(events, audit.Event{Action: step.Action, Log: review.Log, Detail: step.Detail})
		}
	}
	if review.ReadOnly && !r.id.Has(auth.Delete) {
		return r.fail(r.forbidReadOnly(review.Log))
	}
	if !paid {
		if err := r.by.Take(Opens, 1); err != nil {
			return r.fail(err)
		}
	}
	if limit := r.by.MaxLogs(); limit > 0 && review.Steps[0].Action == audit.Create {
		// Count the tenant's logs and create the new one in a single step. Otherwise concurrent
		// creations could all see room for one more log and exceed the limit.
		unlock, err := r.lockCreations()
		if err != nil {
			return r.as(objstore.ErrUnavailable, err)
		}
		defer unlock()
		if full, err := r.census.hasLogs(r.ctx, r.id.Tenant, limit); err != nil {
			return r.fail(err)
		} else if full {
			return r.fail(auth.RefuseAtLogLimit(r.id.Tenant, limit))
		}
	}
	return r.audited(events, put)
}

// lockCreations waits for the tenant's other creations, but only as long as the caller does.
func (r *request) lockCreations() (unlock func(), err error) {
	r.mu.Lock()
	if r.creating[r.id.Tenant] == nil {
		r.creating[r.id.Tenant] = make(chan struct{}, 1)
	}
	tenant := r.creating[r.id.Tenant]
	r.mu.Unlock()
	select {
	case tenant <- struct{}{}:
		return func() { <-tenant }, nil
	case <-r.ctx.Done():
		return nil, fmt.Errorf("another log of tenant %q is being created: %w", r.id.Tenant, r.ctx.Err())
	}
}

// audited records the events before it calls apply. If it recorded them afterwards, a crash between
// the two steps would leave a change that the audit log does not show.
func (r *request) audited(events []audit.Event, apply func() error) error {
	for _, e := range events {
		r.by.Audit(e)
	}
	err := apply()
	if err != nil {
		for _, e := range events {
			e.Failure = err.Error()
			r.by.Audit(e)
		}
	}
	return err
}
