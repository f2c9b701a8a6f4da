package btrlog

import (
	"context"
	"slices"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/client"
	"github.com/btrlog/btrlog/internal/client/homes"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Declaration says what belongs to a log, so that tools which do not know its program copy, protect
// and delete it as a whole. It is part of the log's metadata, and is not encrypted.
type Declaration struct {
	// Whole names the log of which this one is a part. That counts only if the whole lists this log
	// in its Parts. Without an ID, it means the log that has the name when it is declared.
	Whole Ref
	// Parts names the logs that are mirrored, copied, protected and deleted with this one. Each
	// counts only if it names this log as its Whole.
	Parts []string
	// Needs names logs that this one is useless without, but that have a life of their own. A
	// mirror takes them along, and nothing deletes them for this log's sake.
	Needs []Ref
	// Objects means that the records are useless without the objects beside the log.
	Objects bool
}

// Ref names a log in a [Declaration].
type Ref struct {
	// Name may be a pattern as in [path.Match], if it is that of a need without an ID.
	Name string
	// ID, if not zero, must be the log's.
	ID LogID
}

// Matches reports whether a log is meant.
func (r Ref) Matches(log LogInfo) bool { return r.inner().Matches(log.Name, protocol.LogID(log.ID)) }

// IsPattern reports whether several names may match.
func (r Ref) IsPattern() bool { return r.inner().IsPattern() }

func (r Ref) inner() meta.Ref { return meta.RefTo(r.Name, protocol.LogID(r.ID)) }

func refOf(r meta.Ref) Ref { return Ref{Name: r.Name, ID: LogID(r.ID)} }

// IsZero reports whether nothing is declared.
func (d Declaration) IsZero() bool { return d.inner().IsZero() }

func (d Declaration) inner() meta.Declaration {
	return meta.Declaration{Whole: d.Whole.inner(), Parts: d.Parts, Needs: convertAll(d.Needs, Ref.inner),
		Objects: d.Objects}
}

func declarationOf(d meta.Declaration) Declaration {
	return Declaration{Whole: refOf(d.Whole), Parts: slices.Clone(d.Parts), Needs: convertAll(d.Needs, refOf),
		Objects: d.Objects}
}

// convertAll keeps the difference between nil and an empty slice.
func convertAll[From, To any](all []From, convert func(From) To) []To {
	if all == nil {
		return nil
	}
	converted := make([]To, len(all))
	for i := range all {
		converted[i] = convert(all[i])
	}
	return converted
}

// declared returns as much of the log's record as declarations depend on.
func (l LogInfo) declared() *meta.LogRecord {
	r := &meta.LogRecord{Name: l.Name, ID: protocol.LogID(l.ID), State: meta.Live, Generation: l.Generation,
		Mark: meta.ProgramMark(l.Mark), Declared: l.Declared.inner()}
	r.Options.Positions = l.Options.Positions
	return r
}

// Declare gives the log the mark of the writer's client if it has none, and stores what belongs to
// it. A program calls it once it knows that the log is its own, and before it appends; package own
// does so. It needs only the right to append, and sends no request if the log has it all.
//
// A field of d that is zero keeps what is stored. To empty a list, pass an empty one that is not
// nil. Below format level 7, Declare only marks the log, and returns an [ErrInvalid] that matches
// [ErrNotFinalized] if d names any log. It can also fail with [ErrFenced] or [ErrUnavailable].
func (w *Writer) Declare(ctx context.Context, d Declaration) error {
	ctx = retry.HideCause(ctx)
	return public(w.inner.Declare(ctx, meta.ProgramMark(w.mark), d.inner()))
}

// CheckDeclare returns an error if d is invalid for the named log, or if the cluster's format level
// does not allow it. It changes nothing, so a program can call it before it fences anybody.
func (c *Client) CheckDeclare(ctx context.Context, name string, d Declaration) error {
	ctx = retry.HideCause(ctx)
	if c.several != nil {
		return public(homes.Refuse("check a declaration"))
	}
	return public(c.inner.CheckDeclare(ctx, name, d.inner()))
}

// NameOf returns the name that the log with this ID has, or had until it was deleted. It can fail
// with [ErrNotFound], [ErrUnavailable] or [ErrClosed].
func (c *Client) NameOf(ctx context.Context, id LogID) (string, error) {
	ctx = retry.HideCause(ctx)
	if c.several != nil {
		return "", public(homes.Refuse("look up a name"))
	}
	name, err := c.inner.NameOf(ctx, protocol.LogID(id))
	return name, public(err)
}

// Belongings is what belongs to a log.
type Belongings struct {
	// Logs has the whole, and then its parts. A log that stands alone is its own whole. The others
	// lack their Nodes.
	Logs []LogInfo
	// Missing names the parts that the cluster lacks.
	Missing []string
	// Needs has the needs of all those logs.
	Needs []Ref
	// Undeclared means that the logs are laid out as a set of package own, whose program has not
	// opened it at format level 7 yet. Only its records prove which of them are its parts.
	Undeclared bool
}

// HasParts reports whether the whole consists of several logs.
func (b Belongings) HasParts() bool { return len(b.Logs)+len(b.Missing) > 1 }

// Parts returns the names of the parts that exist.
func (b Belongings) Parts() []string {
	return convertAll(b.Logs[1:], func(part LogInfo) string { return part.Name })
}

// Belongings answers what belongs to a log, which may be a whole or any of its parts. It needs no
// keys, and sends no request for a log that stands alone. It can fail like [Client.Info].
func (c *Client) Belongings(ctx context.Context, log LogInfo) (Belongings, error) {
	ctx = retry.HideCause(ctx)
	c, err := c.Home(ctx, log.Name)
	if err != nil {
		return Belongings{}, err
	}
	b, err := c.inner.Belongings(ctx, log.declared())
	if err != nil {
		return Belongings{}, public(err)
	}
	logs := convertAll(b.Logs, func(r *meta.LogRecord) LogInfo {
		if LogID(r.ID) == log.ID {
			return log
		}
		info, _ := logInfo(client.Log{Record: r}, nil) // it only passes the error on
		return info
	})
	return Belongings{Logs: logs, Missing: b.Missing, Needs: convertAll(b.Needs, refOf), Undeclared: b.Undeclared}, nil
}
