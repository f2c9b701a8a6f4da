package meta

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/audit"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// A client without access to the object store sends its conditional writes through a node. The node
// does not trust the client to have followed this package's rules. It decodes each write, checks it
// against the stored record, and determines which operation the write performs. The write's own
// condition ensures that it is applied to the version that was reviewed, or not at all.

// Class is the type of a metadata object.
type Class uint8

// The classes of metadata object.
const (
	NotMetadata Class = iota
	ClusterObject
	PolicyObject
	NodeObject
	EnsembleObject
	LogObject
	ClaimObject   // reserves a log id
	DeletedObject // marks a log id as deleted
)

var classDirs = map[string]Class{
	nodeDir: NodeObject, ensembleDir: EnsembleObject, logDir: LogObject, idDir: ClaimObject, deletedDir: DeletedObject,
}

// Classify returns the class of a path. The path is a key or a listing's prefix, and is relative to
// the root. Classify also returns the part of the path that follows the class's directory.
func Classify(path string) (class Class, rest string) {
	switch path {
	case clusterName, nameObject:
		return ClusterObject, ""
	case policyName:
		return PolicyObject, ""
	}
	i := strings.IndexByte(path, '/') + 1
	return classDirs[path[:i]], path[i:]
}

// RecordName returns the name of the record that is stored under the given file name. It returns
// false if no record can have that file name.
func RecordName(file string) (string, bool) {
	name, ok := strings.CutSuffix(file, jsonSuffix)
	return name, ok && CheckName(name) == nil
}

// NameOf returns the name of the log that claimed the given id. An id's name never changes. Errors:
// ErrNotFound, ErrCorrupt, ErrNewer, ErrUnavailable.
func (c *Catalog) NameOf(ctx context.Context, id protocol.LogID) (string, error) {
	w := operation{op: "load", object: "log id " + id.String()}
	claim, ok, err := load[claimJSON](ctx, c, w, c.idKey(id))
	if err == nil && !ok {
		err = w.err(ErrNotFound, nil)
	}
	return claim.Record.Name, err
}

// Step is one operation within a reviewed write.
type Step struct {
	// Action is one of audit.Actions, or a preparation. Detail gives its arguments in words.
	Action, Detail string
	// Needs lists operations. To take this step, the caller must be authorized for at least one of
	// them.
	Needs auth.Ops
}

// These actions only prepare for a later action. They change nothing that a reader could observe.
const (
	ActionClaim    = "reserve-id"
	ActionMark     = "mark-deleted"
	ActionEnsemble = "store-ensemble"
)

// Review describes what one write would do.
type Review struct {
	// Log is the name of the log that the write concerns. It is empty for the cluster's own records
	// and for ensembles.
	Log   string
	Steps []Step
	// Kind is that of the log's mark after the write.
	Kind string
	// ReadOnly means that the write could change the records of a read-only log. That is for the
	// mirror, so the caller must also be authorized to delete.
	ReadOnly bool
}

// Review determines what a write to a metadata object would do. The path is relative to the root.
// Before it reads anything about a log, Review passes the log's name to the "covers" callback. If
// the callback returns an error, Review returns that error.
//
// Other errors: objstore.ErrPrecondition if the write's condition cannot hold; ErrInvalid if no
// legitimate operation would make such a write; ErrCorrupt, ErrNewer, ErrUnavailable.
func (c *Catalog) Review(
	ctx context.Context, path string, body []byte, cond objstore.Condition, covers func(log string) error,
) (Review, error) {
	r := &reviewer{c, ctx, operation{op: "review a write of", object: path}, c.cfg.Root + path, body, cond}
	class, file := Classify(path)
	name, named := RecordName(file)
	switch {
	case path == nameObject:
		return r.clusterName()
	case class == ClusterObject:
		return r.cluster()
	case class == PolicyObject:
		return r.policy()
	case class == NotMetadata || !named:
		return Review{}, r.invalid("it is not a record")
	case class == NodeObject:
		return r.node()
	case class == EnsembleObject:
		return r.ensemble(name)
	case class == LogObject:
		if err := covers(name); err != nil {
			return Review{}, err
		}
		return r.log(name, covers)
	}
	return r.claim(class, name, covers)
}

type reviewer struct {
	*Catalog
	ctx  context.Context
	w    operation
	key  string
	body []byte
	cond objstore.Condition
}

func (r *reviewer) invalid(format string, args ...any) error {
	return r.w.err(ErrInvalid, fmt.Errorf(format, args...))
}

// transition returns the stored record, which is nil for a creation, and its valid successor.
func transition[T any, P recordOf[T]](r *reviewer) (old, next *T, err error) {
	next = new(T)
	if int64(len(r.body)) > P(next).limit() {
		return nil, nil, r.invalid("%w", errTooLong(len(r.body), P(next).limit()))
	}
	if err := P(next).decode(r.body); err != nil {
		return nil, nil, r.invalid("%v", err)
	}
	if etag, swaps := r.cond.Match(); swaps {
		stored, ok, err := load[T, P](r.ctx, r.Catalog, r.w, r.key)
		if err != nil {
			return nil, nil, err
		}
		if !ok || stored.ETag != etag {
			return nil, nil, objstore.ErrPrecondition
		}
		old = &stored.Record
	} else if !r.cond.IsIfAbsent() {
		return nil, nil, r.invalid("the write has no condition")
	}
	if err := P(next).follows(old); err != nil {
		return nil, nil, r.invalid("%w", err)
	}
	return old, next, nil
}

func adminReview(action, detail string) Review {
	return Review{Steps: []Step{{action, detail, auth.Admin}}}
}

func (r *reviewer) cluster() (Review, error) {
	old, next, err := transition[ClusterRecord](r)
	switch {
	case err != nil:
		return Review{}, err
	case old == nil:
		return Review{}, r.invalid("only a node may create a cluster")
	}
	return adminReview(audit.Finalize, fmt.Sprintf("format level %d", next.Level)), nil
}

func (r *reviewer) policy() (Review, error) {
	old, next, err := transition[PolicyRecord](r)
	if err != nil {
		return Review{}, err
	}
	if old == nil {
		old = new(PolicyRecord)
	}
	return adminReview(audit.ChangeRights, strings.Join(next.Changes(&old.Policy), "; ")), nil
}

// node reviews a write to a node's record, and allows only the node's state to change. Nodes
// connect to the addresses in these records, so a client must not be able to set an address.
func (r *reviewer) node() (Review, error) {
	old, next, err := transition[NodeRecord](r)
	if err != nil {
		return Review{}, err
	}
	if old != nil {
		old.State, old.Updated, old.Revision, old.Write = next.State, next.Updated, next.Revision, next.Write
	}
	if old == nil || *old != *next {
		return Review{}, r.invalid("only the node itself may change more than its state")
	}
	return adminReview(audit.SetNodeState, fmt.Sprintf("node %s is %s", next.ID, next.State)), nil
}

// immutable decodes an object that is created once and never replaced.
func (r *reviewer) immutable(decode func([]byte) error) error {
	if !r.cond.IsIfAbsent() || len(r.body) > maxSmallBytes {
		return r.invalid("the object is small and is never replaced")
	}
	if err := decode(r.body); err != nil {
		return r.invalid("%v", err)
	}
	return nil
}

// ensemble checks that an ensemble's members match its id. All tenants share ensembles, so an
// ensemble with the wrong members would break the logs that use it later.
func (r *reviewer) ensemble(id string) (Review, error) {
	var j ensembleJSON
	if err := r.immutable(j.decode); err != nil {
		return Review{}, err
	}
	got, members, err := EnsembleID(j.ensemble())
	if err != nil || got != id {
		return Review{}, r.invalid("its members are invalid or do not hash to its name")
	}
	if _, err := r.LoadEnsemble(r.ctx, id); err == nil {
		return Review{}, objstore.ErrPrecondition
	} else if !errors.Is(err, ErrNotFound) {
		return Review{}, err
	}
	for _, m := range members {
		if _, err := r.LoadNode(r.ctx, m.Node); errors.Is(err, ErrNotFound) {
			return Review{}, r.invalid("node %q is not registered", m.Node)
		} else if err != nil {
			return Review{}, err
		}
	}
	return Review{Steps: []Step{{Action: ActionEnsemble, Needs: auth.Append}}}, nil
}

func (r *reviewer) claim(class Class, id string, covers func(string) error) (Review, error) {
	var j claimJSON
	if err := r.immutable(j.decode); err != nil {
		return Review{}, err
	}
	if j.ID == 0 || protocol.LogID(j.ID).String() != id {
		return Review{}, r.invalid("it holds another id")
	}
	if err := covers(j.Name); err != nil {
		return Review{}, err
	}
	if class == ClaimObject {
		return Review{Log: j.Name, Steps: []Step{{Action: ActionClaim, Needs: auth.Create}}}, nil
	}
	// The marker lets nodes delete all data of the id, so it must be a copy of an existing
	// tombstone.
	stored, ok, err := load[LogRecord](r.ctx, r.Catalog, r.w, r.logKey(j.Name))
	if err != nil {
		return Review{}, err
	}
	if !ok || stored.Record.ID != protocol.LogID(j.ID) || stored.Record.State != Deleted {
		if marked, err := r.isMarked(protocol.LogID(j.ID)); err != nil {
			return Review{}, err
		} else if marked {
			return Review{}, objstore.ErrPrecondition // a concurrent creation got there first
		}
		return Review{}, r.invalid("log %q is not a deleted log with this id", j.Name)
	}
	return Review{Log: j.Name, Steps: []Step{{Action: ActionMark, Needs: auth.Create}}}, nil
}

func (r *reviewer) isMarked(id protocol.LogID) (bool, error) {
	_, marked, err := load[claimJSON](r.ctx, r.Catalog, r.w, r.deletedKey(id))
	return marked, err
}

func (r *reviewer) log(name string, covers func(string) error) (Review, error) {
	old, next, err := transition[LogRecord](r)
	if err != nil {
		return Review{}, err
	}
	// A switch moves what a log needs, so nobody may claim a log that is not theirs to use.
	for _, need := range next.Declared.Needs {
		if old != nil && slices.Contains(old.Declared.Needs, need) {
			continue
		}
		if err := covers(need.Prefix()); err != nil {
			return Review{}, err
		}
	}
	steps, err := r.steps(name, old, next)
	readOnly := old != nil && slices.ContainsFunc(steps, old.Role.reserves)
	return Review{Log: name, Steps: steps, Kind: next.Mark.Kind, ReadOnly: readOnly}, err
}

// reserves reports whether the role leaves a step to the mirror. That includes maintenance, because
// its epoch lets a client append like any other. Nodes heal a copy without a review.
func (r Role) reserves(s Step) bool {
	switch s.Action {
	case audit.FirstOpen, audit.TakeOver, audit.Maintain, audit.AcceptLoss, audit.Trim, audit.ChangeMark, audit.Declare:
		return r.Kind != Writable
	case audit.Install:
		// An open that the seal has overtaken may finish. The switch then fences it.
		return r.Kind != Writable && r.Kind != Sealed
	}
	return false
}

func (r *reviewer) steps(name string, old, next *LogRecord) (steps []Step, err error) {
	switch {
	case next.Name != name:
		return nil, r.invalid("it holds the record of log %q", next.Name)
	case old == nil || old.State == Deleted:
		return []Step{{audit.Create, "id " + next.ID.String(), auth.Create}}, r.creation(old, next)
	case next.State == Deleted:
		detail := "id " + next.ID.String()
		if len(old.Holds) > 0 {
			detail += ", with the holds " + holdNames(old.Holds)
		}
		return []Step{{audit.Delete, detail, auth.Delete}}, nil
	}
	if next.Epoch != old.Epoch {
		if next.Epoch != old.nextEpoch() {
			return nil, r.invalid("the epoch jumps from %d to %d", old.Epoch, next.Epoch)
		}
		if err := CheckOpener(next.Opener); err != nil {
			return nil, r.invalid("%w", err)
		}
		open := Step{audit.FirstOpen, fmt.Sprintf("epoch %d by %s", next.Epoch, next.Opener), auth.Append | auth.Delete}
		if next.Displaced != (User{}) {
			open.Action = audit.Maintain // a deletion fences like this too, so that it can still be refused
		} else if old.Epoch != 0 {
			open.Action, open.Detail = audit.TakeOver, open.Detail+", from "+old.Opener
		}
		if next.Generation != old.Generation {
			open.Detail += fmt.Sprintf(", with generation %d", next.Generation)
		}
		steps = append(steps, open)
	}
	if next.Generation != old.Generation && old.Role.Kind != Writable {
		// It decides who may write after a promotion, so it needs the mirror's rights.
		steps = append(steps, Step{audit.ChangeRole, fmt.Sprintf("generation %d", next.Generation), auth.Delete})
	}
	installs := next.History.Last() != old.History.Last()
	if installs {
		if e, err := r.LoadEnsemble(r.ctx, next.Ensemble); errors.Is(err, ErrNotFound) ||
			err == nil && len(e) != next.Options.N {
			return nil, r.invalid("ensemble %s is missing, or does not have %d nodes", next.Ensemble, next.Options.N)
		} else if err != nil {
			return nil, err
		}
		last := next.History.Last()
		steps = append(steps, Step{audit.Install,
			fmt.Sprintf("epoch %d starts at LSN %d", last.Epoch, last.Start), auth.Append})
		if !sameLost(next.Lost, old.Lost) {
			// Declaring records lost destroys them, as a trim does.
			steps = append(steps, Step{audit.AcceptLoss, fmt.Sprint(next.LostRanges().Ranges()), auth.Trim})
		}
	}
	if next.TrimBefore != old.TrimBefore || next.TrimMark != old.TrimMark ||
		!installs && (!slices.Equal(next.History, old.History) || !sameLost(next.Lost, old.Lost)) {
		steps = append(steps, Step{audit.Trim, fmt.Sprintf("before LSN %d", next.TrimBefore), auth.Trim})
	}
	if o := &next.Options; o.Retention != old.Options.Retention {
		steps = append(steps,
			Step{audit.SetRetention, fmt.Sprintf("age %v, %d bytes", o.Retention.Age, o.Retention.Bytes), auth.Trim})
	}
	if o := &next.Options; o.FlushAge != old.Options.FlushAge {
		steps = append(steps, Step{audit.SetFlushAge, o.FlushAge.String(), auth.Append | auth.Trim})
	}
	if next.Wanted != old.Wanted && !installs || next.Options.Survive != old.Options.Survive &&
		next.Options.Survive != old.Wanted.Survive {
		// A writer may choose its log's nodes and quorum anyway.
		steps = append(steps, Step{audit.Resize, next.Goal().String(), auth.Append | auth.Create})
	}
	if change := holdChanges(old.Holds, next.Holds); change != "" {
		steps = append(steps, Step{audit.ChangeHolds, change, auth.Trim})
	}
	if next.Mark != old.Mark {
		// A mark locks the log's programs out, or lets strangers in. Either can end its use. But
		// whoever may append to a log without a mark may claim it, as a database does.
		needs := auth.Delete
		if old.Mark.Kind == "" {
			needs |= auth.Append
		}
		steps = append(steps, Step{audit.ChangeMark, next.Mark.String(), needs})
	}
	if !next.Declared.Equal(old.Declared) {
		if err := r.RequireDeclarations(r.ctx); err != nil {
			return nil, err
		}
		steps = append(steps, Step{audit.Declare, next.Declared.String(), auth.Append | auth.Delete})
	}
	if next.Role != old.Role {
		// Like a mark, a role can lock the log's programs out.
		detail := fmt.Sprintf("%s in term %d", cmp.Or(next.Role.Kind, "writable"), next.Role.Term)
		steps = append(steps, Step{audit.ChangeRole, detail, auth.Delete})
	}
	if len(steps) == 0 {
		return nil, r.invalid("it changes nothing")
	}
	return steps, nil
}

// CheckOpener refuses control characters in the description of an opener. If they were printed, an
// operator's terminal would interpret them as commands.
func CheckOpener(opener string) error {
	if strings.ContainsFunc(opener, unicode.IsControl) {
		return fmt.Errorf("the opener %.80q contains a control character", opener)
	}
	return nil
}

// creation checks that a new log's id was claimed for that log. Otherwise a client could give its
// own log the id of another one, and so reach that log's records.
func (r *reviewer) creation(tombstone, next *LogRecord) error {
	name, err := r.NameOf(r.ctx, next.ID)
	if errors.Is(err, ErrNotFound) || err == nil && name != next.Name {
		return r.invalid("id %v was not reserved for this log", next.ID)
	}
	if err != nil {
		return err
	}
	if used, err := r.isMarked(next.ID); err != nil {
		return err
	} else if used {
		return r.invalid("id %v belongs to a deleted log", next.ID)
	}
	if tombstone != nil {
		if marked, err := r.isMarked(tombstone.ID); err != nil {
			return err
		} else if !marked {
			return r.invalid("it would erase the only evidence that log %v was deleted", tombstone.ID)
		}
	}
	return nil
}

// HasNames reports whether at least n live or deleted logs have names that start with one of the
// prefixes. Errors: ErrUnavailable.
func (c *Catalog) HasNames(ctx context.Context, n int64, prefixes ...string) (bool, error) {
	for _, prefix := range prefixes {
		for _, err := range c.names(ctx, operation{op: "count", object: "logs"}, logDir, prefix) {
			n--
			if err != nil || n <= 0 {
				return err == nil, err
			}
		}
	}
	return false, nil
}

// NamesAfter returns one page of the names of live and deleted logs, and the cursor for the next
// page. The empty cursor stands for the beginning and for the end. Errors: ErrUnavailable.
func (c *Catalog) NamesAfter(ctx context.Context, cursor string) (names []string, next string, _ error) {
	dir := c.cfg.Root + logDir
	page, err := c.listPage(ctx, operation{op: "list", object: "logs"}, dir, cursor, 0)
	for _, o := range page.Objects {
		if name, ok := RecordName(strings.TrimPrefix(o.Key, dir)); ok {
			names = append(names, name)
		}
		if page.More {
			next = o.Key
		}
	}
	return names, next, err
}
