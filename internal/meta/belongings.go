package meta

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/btrlog/btrlog/objstore"
)

const (
	// maxSetMembers is the most members of a set of package own.
	maxSetMembers = 1024
	// checkpointsSuffix follows the name of such a set in that of its checkpoints' log.
	checkpointsSuffix = ".checkpoints"
)

// Belongings is the inner form of btrlog.Belongings, which documents the fields.
type Belongings struct {
	Logs       []*LogRecord
	Missing    []string
	Needs      []Ref
	Undeclared bool
}

// BelongingsOf answers what belongs to a log. All tools ask it, so that they agree. It sends no
// request for a log that stands alone. Errors are those of Load, without ErrNotFound.
func (c *Catalog) BelongingsOf(ctx context.Context, log *LogRecord) (Belongings, error) {
	whole, err := c.WholeOf(ctx, log)
	if err != nil {
		return Belongings{}, err
	}
	b := Belongings{Logs: []*LogRecord{log}}
	switch {
	case whole == nil:
	case len(whole.Declared.Parts) > 0:
		b, err = c.declaredParts(ctx, whole)
	default:
		b, err = c.undeclaredSet(ctx, whole)
	}
	if !slices.ContainsFunc(b.Logs, func(r *LogRecord) bool { return r.ID == log.ID }) {
		b = Belongings{Logs: []*LogRecord{log}} // it is numbered like a member, but follows none
	}

	known := map[Ref]bool{}
	for _, r := range b.Logs {
		for _, need := range r.Declared.Needs {
			if !known[need] {
				b.Needs = append(b.Needs, need)
			}
			known[need] = true
		}
	}
	return b, err
}

// WholeOf returns the log itself if it has parts, the whole of which it is a part, or else nil. It
// is the first step of BelongingsOf, and reads at most two records.
func (c *Catalog) WholeOf(ctx context.Context, log *LogRecord) (*LogRecord, error) {
	if len(log.Declared.Parts) > 0 {
		return log, nil
	}
	if isSet, err := c.isUndeclaredSet(ctx, log); err != nil {
		return nil, err
	} else if isSet {
		return log, nil
	}

	name, isDeclared := log.Declared.Whole.Name, log.Declared.Whole != Ref{}
	if !isDeclared {
		name = setNamedBy(log)
	}
	if name == "" {
		return nil, nil
	}
	whole, err := c.loadIfAny(ctx, name)
	switch {
	case !isDeclared && errors.Is(err, objstore.ErrDenied): // a tenant's name is no log of its own
		return nil, nil
	case whole == nil || isDeclared && log.Declared.Whole != whole.Ref():
		return nil, err
	case isDeclared && slices.Contains(whole.Declared.Parts, log.Name):
		return whole, nil
	}
	if isSet, err := c.isUndeclaredSet(ctx, whole); !isSet || !fitsSet(whole, log) {
		return nil, err
	}
	return whole, nil
}

// loadIfAny returns nil for a log that does not exist.
func (c *Catalog) loadIfAny(ctx context.Context, name string) (*LogRecord, error) {
	if CheckName(name) != nil {
		return nil, nil //nolint:nilerr // no log has that name
	}
	log, err := c.Load(ctx, name)
	if errors.Is(err, ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return &log.Record, nil
}

func (c *Catalog) declaredParts(ctx context.Context, whole *LogRecord) (Belongings, error) {
	names := func(yield func(string, error) bool) {
		for _, name := range whole.Declared.Parts {
			if !yield(name, nil) {
				return
			}
		}
	}
	b := Belongings{Logs: []*LogRecord{whole}}
	for part := range readAll(ctx, logOperation("find the parts of", whole.Name), c.cfg.Ahead, names, c.loadIfAny) {
		switch {
		case part.err != nil:
			return Belongings{}, part.err
		case part.value != nil && part.value.Declared.Whole == whole.Ref():
			b.Logs = append(b.Logs, part.value)
		default: // a stranger that has taken the name is no part
			b.Missing = append(b.Missing, part.name)
		}
	}
	return b, nil
}

// A set has no declaration until its program opens it at level 7. The rest of this file finds one
// by what docs/format/SETS.md prescribes for its records: the names, the control log's generation,
// and the positions. Only the set's own records prove it, so whoever destroys must check those.

// CheckpointsIfSet names the log of the checkpoints, if this one could be the control log of an
// undeclared set. Otherwise it returns "".
func (r *LogRecord) CheckpointsIfSet() string {
	if r.Generation != 1 || len(r.Declared.Parts) > 0 || r.Declared.Whole != (Ref{}) {
		return ""
	}
	return r.Name + checkpointsSuffix
}

func (c *Catalog) isUndeclaredSet(ctx context.Context, control *LogRecord) (bool, error) {
	name := control.CheckpointsIfSet()
	if name == "" {
		return false, nil
	}
	checkpoints, err := c.loadIfAny(ctx, name)
	if errors.Is(err, objstore.ErrDenied) { // a set's program could not use it either
		return false, nil
	}
	return checkpoints != nil && fitsSet(control, checkpoints), err
}

// setNamedBy returns the name of the set that a log could belong to, or "".
func setNamedBy(log *LogRecord) string {
	dot := strings.LastIndexByte(log.Name, '.')
	if dot < 0 || !log.Options.Positions {
		return ""
	}
	number, err := strconv.Atoi(log.Name[dot+1:])
	if log.Name[dot:] != checkpointsSuffix && (err != nil || strconv.Itoa(number) != log.Name[dot+1:]) {
		return ""
	}
	return log.Name[:dot]
}

func fitsSet(control, log *LogRecord) bool {
	whole := log.Declared.Whole
	kind, controlKind := log.Mark.Kind, control.Mark.Kind
	return log.State == Live && setNamedBy(log) == control.Name && (whole == Ref{} || whole == control.Ref()) &&
		(kind == controlKind || kind == "" || controlKind == "")
}

func (c *Catalog) undeclaredSet(ctx context.Context, control *LogRecord) (Belongings, error) {
	b := Belongings{Logs: []*LogRecord{control}, Undeclared: true}
	var gone []string // since the last member
	for i := range maxSetMembers {
		name := control.Name + "." + strconv.Itoa(i)
		member, err := c.LoadLast(ctx, name)
		if errors.Is(err, ErrNotFound) {
			break
		}
		if err != nil {
			return Belongings{}, err
		}
		if !fitsSet(control, &member.Record) {
			gone = append(gone, name)
			continue
		}
		if isSet, err := c.isUndeclaredSet(ctx, &member.Record); err != nil {
			return Belongings{}, err
		} else if isSet || len(member.Record.Declared.Parts) > 0 {
			break
		}
		b.Logs = append(b.Logs, &member.Record)
		b.Missing, gone = append(b.Missing, gone...), nil
	}

	checkpoints, err := c.loadIfAny(ctx, control.Name+checkpointsSuffix)
	if checkpoints != nil && fitsSet(control, checkpoints) {
		b.Logs = append(b.Logs, checkpoints)
	}
	return b, err
}
