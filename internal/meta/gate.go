package meta

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
)

// # The gate
//
// Four acts destroy records for good: a trim, a discard of a log's end, the acceptance of a loss,
// and a deletion. Many programs ask for them, among them writers, retention, the mirror and
// operators' commands, and several things may forbid them. If each caller checked for itself, one
// would forget a rule, and all would leave a window between the check and the act, in which
// somebody sets a hold or gives the name to a new log.
//
// So there is one decision, and it is part of the write. All that can forbid an act stands in the
// log's [LogRecord], and each act takes effect by a compare-and-swap of that same record. No other
// file moves a trim point, records a loss or writes a tombstone. The project's lint keeps it so: it
// also refuses calls that destroy by name, and lists each file that may delete an object.
// ([protocol.Gate] is a different thing, which checks a node's requests against the metadata.)
//
// A [Destruction] describes the request: the [Act], the log, the kind of program that asks, and
// what it may overrule. [Destruction.Decide] tests it against one version of the record, in this
// order:
//
//  1. The id. The record must belong to the log that the caller means, and be no tombstone.
//  2. The caller's own condition, [Destruction.Reason], such as that nobody has opened the log
//     since.
//  3. The [Role] and the [ProgramMark]. A read-only copy takes changes only from its mirror, and a
//     marked log is protected from programs of other kinds.
//  4. The holds. A [Hold] stops a trim or a discard that would take its records, and any deletion.
//     What 'btrlog log protect' sets is a hold that keeps no record.
//
// The table at Decide says which checks apply to which act. [Catalog.TrimAsDecided],
// [Catalog.DeleteAsDecided] and [recordLoss] call it from within [swap]. If the record has changed
// meanwhile, the write fails, and swap reads the record and decides again.
//
// # The path of a deletion
//
// Package takeover first calls Decide on the record as it stands, which is also all that a dry run
// does. It raises the epoch, with Decide as the condition, and collects the promises of a read
// quorum. The fence must precede the tombstone, or the writer could get acks for a deleted log.
// DeleteAsDecided then decides once more and writes the tombstone, provided that the deletion still
// owns the epoch. Only then are the nodes told to drop their records. Objects are swept afterwards,
// and anybody can finish that, because it needs only the tombstone ([Catalog.IsDeleted]).
//
// That last decision may still refuse, and the process may be killed before it. The fence therefore
// counts as maintenance, after which a live writer takes its log back (P16). Only if the writer
// wins that race again and again does a last attempt end it first. A discard fences in the same
// way. Its write gives the next epoch to a new user, so the writer notices it like any takeover
// (H24). A trim needs no fence, because it takes only committed records.
//
// # Invariants
//
//   - Decide allows or refuses each such write, on the version of the record that the write
//     replaces (GA1). What a caller has read earlier decides nothing.
//   - A destruction names its log by id, so it never reaches a later log of the same name (GA2). A
//     call that takes a name resolves it once.
//   - Decide changes nothing. Callers also run it before their first step, so that a request that
//     is bound to fail fences nobody (GA3).
//   - Objects are deleted only after the write (GA4). In the other order, a crash would leave a gap
//     that readers report as a loss. The objects beside a log go with it only if its deletion is on
//     record. A missing record proves nothing, because the log's creation may be in progress, or
//     the bucket may be incomplete.
//
// The mirror's [Replace] is the one act that writes no record, so the gate cannot close its window.
// The mirror asks again right before each batch (MR19).
//
// There is deliberately no way back. Collectors act late and without locks, which is safe only
// because a trim point never falls and a deletion is final (AD1). To undo a deletion, the cluster
// would also have to keep healing the unarchived tail, and keep the name and the forks' pins.

// ErrReplaced is the cause of an ErrNotFound for a log whose name belongs to another log.
var ErrReplaced = errors.New("its name belongs to another log now")

// Act is a way to destroy records.
type Act string

// The acts. Each is the verb of its errors.
const (
	Trim       Act = "trim"
	Discard    Act = "discard records of"
	AcceptLoss Act = "accept a loss of"
	Delete     Act = "delete"
	// Replace is the mirror's removal or overwriting of a copy's objects. It writes no record, so
	// the mirror asks again right before each batch.
	Replace Act = "replace objects of"
)

// Checks is a set of the checks that an override can lift. A mark is no member, because a caller
// passes it by naming its kind.
type Checks uint8

// The checks.
const (
	CheckHolds Checks = 1 << iota
	CheckRole         // only a deletion can lift it
)

// Destruction is a request to destroy a log, or some of its records.
type Destruction struct {
	Act  Act
	Name string
	ID   protocol.LogID
	// Kind is that of the program that asks; see ProgramMark.
	Kind string
	// Through is the last record that a trim or a discard takes, or zero if it takes none.
	Through protocol.LSN
	// Despite lifts checks, and OwnHolds names holds that are the caller's to overrule. A trim
	// moves each hold that it passes to the new trim point.
	Despite  Checks
	OwnHolds []string
	// Reason, if not nil, returns an error if the caller's reason does not hold for a record.
	Reason func(*LogRecord) error
}

// Decide returns nil if the destruction may replace the given record, which is nil if there is
// none.
//
//	act          role   mark               holds
//	trim         stops  unless trimmable   stop it if they keep a record that it takes
//	discard      stops  stops              the same
//	accept loss  -      -                  -
//	delete       stops  -                  any hold stops it
//	replace      only the mirror of a copy may
//
// A loss has happened already, and to accept it is the only way on. The mirror passes the role of
// a read-only log, for as long as that has the mirror's term.
func (d *Destruction) Decide(r *LogRecord) error {
	if err := d.identify(r); err != nil {
		return err
	}
	if d.Reason != nil {
		if err := d.Reason(r); err != nil {
			return err
		}
	}
	if err := d.checkRoleAndMark(r); err != nil {
		return err
	}
	return d.checkHolds(r)
}

func (d *Destruction) operation() operation { return logOperation(string(d.Act), d.Name) }

func (d *Destruction) identify(r *LogRecord) error {
	w := d.operation()
	switch {
	case d.ID == 0:
		return w.err(ErrInvalid, errors.New("the log's id is missing"))
	case r == nil || r.State == Deleted:
		missing := w.err(ErrNotFound, nil)
		missing.tombstone = r != nil && r.ID == d.ID
		return missing
	case r.ID != d.ID:
		return w.err(ErrNotFound, fmt.Errorf("%w, which has the id %v and not %v", ErrReplaced, r.ID, d.ID))
	}
	return nil
}

func (d *Destruction) checkRoleAndMark(r *LogRecord) error {
	switch d.Act {
	case Trim:
		return r.AdmitTrim(d.Kind)
	case Discard:
		return r.AdmitOpen(d.Kind)
	case AcceptLoss:
		if IsMirror(d.Kind) {
			return r.admitRole(string(d.Act), d.Kind)
		}
		return nil
	case Replace:
		if !IsMirror(d.Kind) {
			return d.operation().err(ErrInvalid, errors.New("only a mirror may"))
		}
		return r.AdmitAppends(d.Kind)
	case Delete:
		// A cluster never reuses an id, so it could not take a copy of a living log again.
		// The former home of a deleted log may have records that nobody has saved.
		isWaitingCopy := r.Role.Kind == Copy && r.Role.Orphan
		if r.Role.Kind != Writable && !isWaitingCopy && d.Despite&CheckRole == 0 {
			return d.operation().err(ErrInvalid, r.Role.ReadOnly())
		}
		return nil
	}
	return d.operation().err(ErrInvalid, errors.New("the act is unknown"))
}

func (d *Destruction) checkHolds(r *LogRecord) error {
	if d.Act == AcceptLoss || d.Act == Replace || d.Despite&CheckHolds != 0 {
		return nil
	}
	stopping := slices.DeleteFunc(slices.Clone(r.Holds), func(h Hold) bool {
		return d.Act != Delete && h.From > d.Through || slices.Contains(d.OwnHolds, h.Name)
	})
	if len(stopping) == 0 {
		return nil
	}
	slices.SortStableFunc(stopping, func(a, b Hold) int { return cmp.Compare(a.From, b.From) })

	first := &stopping[0]
	does := fmt.Sprintf("keeps the records from LSN %d on", first.From)
	if first.Protects() {
		does = "protects the log from deletion"
	}
	cause := fmt.Errorf("the hold %s, set by %s, %s", first.Name, first.Holder, does)
	// An operator who overrules the holds must know them all.
	if len(stopping) > 1 {
		cause = fmt.Errorf("%w; further holds: %s", cause, holdNames(stopping[1:]))
	}
	err := d.operation().err(ErrHeld, cause)
	if !first.Protects() {
		err.Held = first.From
	}
	return err
}

// DecideTrim is Decide for a trim, and also reports whether that would take any record. One that
// takes none needs no check but that of the id, so a trim is always safe to repeat.
func (d *Destruction) DecideTrim(r *LogRecord) (takes bool, _ error) {
	if err := d.identify(r); err != nil || d.Through < r.TrimBefore {
		return false, err
	}
	return true, d.Decide(r)
}

// TrimAsDecided advances the trim point behind d.Through, which must be committed. The trim point
// never moves back. The same write saves mark, the position of the last trimmed record. With two
// writes, a crash between them could leave a fully trimmed log that has forgotten its position.
//
// Call it before deleting archive objects (A4). Otherwise a reader could find an unexplained gap
// and report ErrDataLoss.
//
// Errors: those of Decide, ErrCorrupt, ErrUnavailable, ErrUnknown.
func (c *Catalog) TrimAsDecided(ctx context.Context, d Destruction, mark protocol.Mark) (Log, error) {
	d.Act = Trim
	w := d.operation()
	if err := CheckName(d.Name); err != nil {
		return Log{}, w.err(ErrInvalid, err)
	}
	return swap(ctx, c, w, c.logKey(d.Name), nil, func(old *LogRecord) (*LogRecord, error) {
		if takes, err := d.DecideTrim(old); err != nil || !takes {
			return nil, err
		}

		next := old.clone()
		next.TrimBefore = d.Through + 1
		if mark.LSN > next.TrimMark.LSN {
			next.TrimMark = mark
		}
		for i := range next.Holds {
			next.Holds[i].From = max(next.Holds[i].From, next.TrimBefore)
		}
		if len(next.History) > pruneHistoryAbove {
			next.History = prunedHistory(next.History, next.TrimBefore)
		}
		next.Lost = prunedLost(next.Lost, next.TrimBefore)
		return next, nil
	})
}

// Trim is TrimAsDecided for a program without a kind, a reason or positions. An id of zero
// means the log that has the name now.
func (c *Catalog) Trim(ctx context.Context, name string, id protocol.LogID, before protocol.LSN) (Log, error) {
	id, err := c.resolve(ctx, name, id)
	if err != nil {
		return Log{}, err
	}
	return c.TrimAsDecided(ctx, Destruction{Name: name, ID: id, Through: max(before, 1) - 1}, protocol.Mark{})
}

// DeleteAsDecided replaces the log's record with a tombstone.
//
// If known is not nil, it is the record from RaiseEpoch, whose owner must still own the log.
// Without that check, a client that opened the log after the caller would not be fenced, and could
// keep receiving acks for a deleted log.
//
// Errors: those of Decide, ErrFenced, ErrUnavailable, ErrUnknown.
func (c *Catalog) DeleteAsDecided(ctx context.Context, d Destruction, known *Log) error {
	var owner Owner
	if known != nil {
		owner = known.Record.Owner()
	}
	return c.delete(ctx, d, owner, known)
}

// Delete is DeleteAsDecided without overrides, for the log with the id o.ID, as in Trim. If
// o.Epoch is not zero, o must still own the log.
func (c *Catalog) Delete(ctx context.Context, name string, o Owner) error {
	id, err := c.resolve(ctx, name, o.ID)
	if err != nil {
		return err
	}
	return c.delete(ctx, Destruction{Name: name, ID: id}, o, nil)
}

func (c *Catalog) resolve(ctx context.Context, name string, id protocol.LogID) (protocol.LogID, error) {
	if id != 0 {
		return id, nil
	}
	log, err := c.Load(ctx, name)
	return log.Record.ID, err
}

func (c *Catalog) delete(ctx context.Context, d Destruction, o Owner, known *Log) error {
	d.Act = Delete
	w := d.operation()
	if err := CheckName(d.Name); err != nil {
		return w.err(ErrInvalid, err)
	}
	tried := false // an earlier try of this call may have written the tombstone
	_, err := swap(ctx, c, w, c.logKey(d.Name), known, func(old *LogRecord) (*LogRecord, error) {
		gone := d.identify(old)
		switch {
		case gone != nil && tried:
			return nil, nil
		case gone != nil:
			return nil, gone
		case o.Epoch != 0 && old.Owner() != o:
			return nil, fenced(w, old)
		}
		if err := d.Decide(old); err != nil {
			return nil, err
		}

		tried = true
		return old.asTombstone(), nil
	})
	return err
}

// asTombstone returns the record that a deletion leaves of r.
func (r *LogRecord) asTombstone() *LogRecord {
	next := r.clone()
	next.State = Deleted
	next.Holds = nil
	// Without these, any release can reuse the name.
	next.Mark = ProgramMark{}
	next.Role = Role{}
	next.Generation = 0
	next.Declared = Declaration{}
	return next
}

// recordLoss adds the lost ranges of an install to next, which is about to replace old.
func recordLoss(old, next *LogRecord, in *Install, now time.Time) (err error) {
	if len(in.Lost) == 0 {
		return nil
	}
	d := in.Loses
	if d == nil {
		d = &Destruction{Act: AcceptLoss, Name: old.Name, ID: in.Owner.ID}
	}
	if err := d.Decide(old); err != nil {
		return err
	}
	if next.Lost, err = old.withLost(in.Lost, now); err != nil {
		return d.operation().err(ErrInvalid, err)
	}
	return nil
}

// IsDeleted reports whether the deletion of a log is on record. That is final, and nothing else
// justifies the removal of its objects. A missing record proves nothing, because the log's creation
// may be in progress, or the bucket may be incomplete.
func (c *Catalog) IsDeleted(ctx context.Context, id protocol.LogID) (bool, error) {
	_, err := c.LoadByID(ctx, id)
	if errors.Is(err, ErrDeleted) {
		return true, nil
	}
	if errors.Is(err, ErrNotFound) {
		return false, nil
	}
	return false, err
}
