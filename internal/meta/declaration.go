package meta

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/internal/protocol"
)

// maxDeclared limits the parts and the needs of one log, together.
const maxDeclared = 8192

// Declaration is the inner form of btrlog.Declaration, which documents the fields.
type Declaration struct {
	Whole   Ref      `json:"whole,omitzero"`
	Parts   []string `json:"parts,omitempty"`
	Needs   []Ref    `json:"needs,omitempty"`
	Objects bool     `json:"objects,omitempty"`
}

// Ref is the inner form of btrlog.Ref.
type Ref struct {
	Name string `json:"name"`
	ID   hex64  `json:"id,omitzero"`
}

// RefTo returns a Ref. An id of zero stands for any log.
func RefTo(name string, id protocol.LogID) Ref { return Ref{Name: name, ID: hex64(id)} }

// Ref returns what names this very log.
func (r *LogRecord) Ref() Ref { return RefTo(r.Name, r.ID) }

// Matches reports whether a log is meant.
func (r Ref) Matches(name string, id protocol.LogID) bool {
	if r.ID != 0 {
		return r == RefTo(name, id)
	}
	matches, _ := path.Match(r.Name, name) // check has refused a bad pattern
	return matches
}

// Prefix returns what all matching names begin with.
func (r Ref) Prefix() string {
	if i := strings.IndexAny(r.Name, `*?[\`); i >= 0 {
		return r.Name[:i]
	}
	return r.Name
}

// IsPattern reports whether several names may match.
func (r Ref) IsPattern() bool { return r.Prefix() != r.Name }

func (r Ref) check() error {
	if !r.IsPattern() || r.ID != 0 {
		return CheckName(r.Name)
	}
	if _, err := path.Match(r.Name, ""); err != nil || len(r.Name) > maxLabelBytes || CheckOpener(r.Name) != nil {
		return fmt.Errorf("%.80q is neither the name of a log nor a pattern such as 'shop-*'", r.Name)
	}
	return nil
}

// IsZero reports whether nothing is declared.
func (d Declaration) IsZero() bool { return d.Equal(Declaration{}) }

// NamesLogs reports whether other logs belong with this one.
func (d Declaration) NamesLogs() bool { return d.Whole != Ref{} || len(d.Parts)+len(d.Needs) > 0 }

// Equal reports whether two declarations say the same.
func (d Declaration) Equal(other Declaration) bool {
	return d.Whole == other.Whole && d.Objects == other.Objects && slices.Equal(d.Parts, other.Parts) &&
		slices.Equal(d.Needs, other.Needs)
}

func (d Declaration) clone() Declaration {
	d.Parts, d.Needs = slices.Clone(d.Parts), slices.Clone(d.Needs)
	return d
}

// With returns d with the fields that are set in more. An empty list that is not nil is set.
func (d Declaration) With(more Declaration) Declaration {
	d.Whole = cmp.Or(more.Whole, d.Whole)
	d.Objects = d.Objects || more.Objects
	if more.Parts != nil {
		d.Parts = more.Parts
	}
	if more.Needs != nil {
		d.Needs = more.Needs
	}
	return d.clone()
}

// Check validates the declaration of the named log.
func (d Declaration) Check(log string) error {
	if n := len(d.Parts) + len(d.Needs); n > maxDeclared {
		return fmt.Errorf("the declaration names %d logs, the limit is %d", n, maxDeclared)
	}
	if d.Whole.Name == log || slices.Contains(d.Parts, log) {
		return errors.New("the declaration makes the log a part of itself")
	}
	if len(slices.Compact(slices.Sorted(slices.Values(d.Parts)))) != len(d.Parts) {
		return errors.New("the declaration names a part twice")
	}
	var err error
	if d.Whole != (Ref{}) {
		err = CheckName(d.Whole.Name)
	}
	for _, part := range d.Parts {
		err = cmp.Or(err, CheckName(part))
	}
	for _, need := range d.Needs {
		err = cmp.Or(err, need.check())
	}
	return err
}

// String describes the declaration for an audit.
func (d Declaration) String() string {
	return fmt.Sprintf("whole %q, %d parts, %d needs, objects %t", d.Whole.Name, len(d.Parts), len(d.Needs), d.Objects)
}

// RequireDeclarations returns an ErrInvalid with the cause ErrNotFinalized unless the cluster's
// level allows declarations. Once it does, the call sends no request. Other errors are those of
// LoadCluster.
func (c *Catalog) RequireDeclarations(ctx context.Context) error {
	if c.Level() >= release.Level7 {
		return nil
	}
	// The cluster may have been finalized since its record was read.
	cluster, err := c.LoadCluster(ctx)
	if err != nil || cluster.Level >= release.Level7 {
		return err
	}
	w := operation{op: "store a declaration in", object: "cluster"}
	return w.err(ErrInvalid, fmt.Errorf("declarations need format level %d: %w", release.Level7, ErrNotFinalized))
}

// Declare gives a log the mark if it has none, and adds to its declaration as Declaration.With
// does. The caller checks the cluster's level. A replaced writer must not undo what its successor
// has declared, so Declare returns ErrFenced unless isOwn holds. Other errors are those of SetMark.
func (c *Catalog) Declare(
	ctx context.Context, log Ref, mark ProgramMark, d Declaration, isOwn func(*LogRecord) bool,
) (Log, error) {
	w := logOperation("declare", log.Name)
	var refusal error
	declared, err := c.change(ctx, w, log.Name, protocol.LogID(log.ID), func(next *LogRecord) bool {
		if refusal = next.AdmitOpen(mark.Kind); refusal != nil {
			return false
		}
		if !isOwn(next) {
			refusal = fenced(w, next)
			return false
		}
		was := *next
		if next.Mark.Kind == "" {
			next.Mark = mark
			if next.Options.KeyRing != 0 {
				next.Mark.Label = "" // the metadata is not encrypted
			}
		}
		next.Declared = next.Declared.With(d)
		return next.Mark != was.Mark || !next.Declared.Equal(was.Declared)
	})
	return declared, cmp.Or(err, refusal)
}

// storable returns another cluster's record without the declaration, if this cluster's level allows
// none.
func (c *Catalog) storable(ctx context.Context, original *LogRecord) (*LogRecord, error) {
	if original.Declared.IsZero() {
		return original, nil
	}
	err := c.RequireDeclarations(ctx)
	if errors.Is(err, ErrNotFinalized) {
		original = original.clone()
		original.Declared = Declaration{}
		return original, nil
	}
	return original, err
}
