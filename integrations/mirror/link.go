package mirror

import (
	"context"
	"errors"
	"fmt"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
	"github.com/btrlog/btrlog/own"
)

// link is the way from one cluster to another.
type link struct {
	from, to *side
	memory   *budget // for the objects on their way
	counters *counters
}

func openLink(ctx context.Context, from, to *btrlog.Client, formats []own.Format) (*link, error) {
	l := &link{memory: newBudget(), counters: new(counters)}
	var err error
	if l.from, err = openSide(ctx, from, formats); err != nil {
		return nil, fmt.Errorf("the logs' home: %w", err)
	}
	if l.to, err = openSide(ctx, to, formats); err != nil {
		return nil, fmt.Errorf("the cluster of the copies: %w", err)
	}
	if l.from.id == l.to.id {
		return nil, fmt.Errorf("%w: both sides are the cluster %s; copies need a cluster that began with an empty "+
			"bucket of its own", btrlog.ErrInvalid, l.from.id)
	}
	return l, nil
}

// view is what the two clusters have under one name.
type view struct {
	original, replica meta.Log
	note              meta.CopyNote // zero unless the replica may follow the original
	// These are as in pairs.Pair.
	sourceDeletion, copyDeletion meta.Deletion
}

// view reads both sides.
func (l *link) view(ctx context.Context, name string) (*view, error) {
	original, err := l.from.load(ctx, name)
	if err != nil {
		return nil, err
	}
	return l.viewBeside(ctx, name, original)
}

// viewBeside is view for a caller that has read the source already.
func (l *link) viewBeside(ctx context.Context, name string, original meta.Log) (_ *view, err error) {
	v := &view{original: original}
	if v.replica, err = l.to.load(ctx, name); err != nil {
		return nil, err
	}
	o, r := &v.original.Record, &v.replica.Record

	follows := r.Role.Cluster == l.from.id
	mayFollow := r.ID != 0 && r.ID == o.ID && o.Role.Kind != meta.Copy
	if follows || mayFollow {
		if v.note, err = l.to.loadNote(ctx, r.ID); err != nil {
			return nil, err
		}
	}

	if r.ID == o.ID {
		return v, nil
	}

	// A cluster that has no record of the name, not even a tombstone, has never deleted such a log.
	if follows || r.ID != 0 && r.Role.Kind == meta.Writable && v.original.ETag != "" {
		if v.sourceDeletion, err = l.from.deletionOf(ctx, r.ID); err != nil {
			return nil, err
		}
	}
	mayMove := o.Role.Kind == meta.Writable || o.Role.Kind == meta.Sealed
	if o.ID != 0 && mayMove && v.replica.ETag != "" {
		v.copyDeletion, err = l.to.deletionOf(ctx, o.ID)
	}
	return v, err
}

// isPaired reports whether both sides have the same log, and the copy's role names this source.
func (l *link) isPaired(v *view) bool {
	replica := &v.replica.Record
	return replica.ID == v.original.Record.ID && replica.Role.Cluster == l.from.id
}

// isDeletedAtSource reports whether the replica is the former home of a log that the source has
// deleted as its newer home.
func (l *link) isDeletedAtSource(v *view) bool {
	former := &v.replica.Record
	return pairs.IsOutranked(former, v.sourceDeletion) || isSealedAndDeleted(former, l.from.id, v.sourceDeletion)
}

// isDeletedAtTarget reports whether the original is the sealed former home of a log that the target
// has deleted as its newer home.
func (l *link) isDeletedAtTarget(v *view) bool {
	return isSealedAndDeleted(&v.original.Record, l.to.id, v.copyDeletion)
}

// isSealedAndDeleted reports whether a log is sealed for a cluster that has become its home, and
// has then deleted it. A seal of a later term is that of a switch whose target was deleted.
func isSealedAndDeleted(former *meta.LogRecord, cluster string, there meta.Deletion) bool {
	isSealed := former.Role.Kind == meta.Sealed && former.Role.Cluster == cluster
	return isSealed && there.Deleted && there.Term() >= former.Role.Term
}

// facts returns a view without the ends of its logs, for pairs.Classify.
func (l *link) facts(v *view) *pairs.Pair {
	return &pairs.Pair{
		Source:         &pairs.Side{Cluster: l.from.id, Log: &v.original.Record},
		Copy:           pairs.Side{Cluster: l.to.id, Log: &v.replica.Record},
		Note:           &v.note,
		SourceDeletion: v.sourceDeletion,
		CopyDeletion:   v.copyDeletion,
	}
}

func (l *link) classify(v *view) pairs.Cause { return pairs.Classify(l.facts(v)) }

// advice says in words what is wrong with a log, and what to do.
func (l *link) advice(cause pairs.Cause, v *view) string {
	places := pairs.Places{
		Source: l.from.home,
		Target: l.to.home,
		Home:   v.replica.Record.Role.Home,
		Kind:   v.original.Record.Mark.Kind,
	}
	if cause == pairs.SourceMoved {
		places.Home = v.original.Record.Role.Home
	}
	return cause.Advice(places)
}

// checkRights returns an error unless the clients have the given rights on a log.
func (l *link) checkRights(ctx context.Context, name string, atSource, atTarget btrlog.Rights) error {
	if err := l.from.checkRights(ctx, name, atSource); err != nil {
		return err
	}
	return l.to.checkRights(ctx, name, atTarget)
}

// stuckBy returns the error for a state in which no records flow.
func (l *link) stuckBy(cause pairs.Cause, v *view) error {
	return &stuck{cause: cause, why: l.advice(cause, v)}
}

// stuck is a state of a log that no retry changes. It needs an operator, or time.
type stuck struct {
	cause pairs.Cause // empty for the refusal of a command
	why   string
}

func stuckf(format string, args ...any) error { return &stuck{why: fmt.Sprintf(format, args...)} }

func (s *stuck) Error() string { return s.why }

// Unwrap makes the error one of the client's kinds.
func (s *stuck) Unwrap() error { return btrlog.ErrInvalid }

func isStuck(err error) bool { return errors.As(err, new(*stuck)) }

// causeOf returns the state that an error stands for, or "".
func causeOf(err error) pairs.Cause {
	var s *stuck
	if errors.As(err, &s) {
		return s.cause
	}
	return ""
}

// errBrokenRule means that this package has a fault. The step that found it has changed nothing.
var errBrokenRule = errors.New("the mirror has stopped before it would break a rule, which is a fault of BtrLog")

// assert guards a step that cannot be undone. The rules are in docs/INVARIANTS.md.
func assert(holds bool, rule string, log *meta.LogRecord) error {
	if holds {
		return nil
	}
	return fmt.Errorf("%w: %s, on log %s with the role %+v", errBrokenRule, rule, log.Name, log.Role)
}
