package meta

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

const (
	maxKindBytes  = 64
	maxLabelBytes = 512
)

// ErrWrongKind is the cause of an ErrInvalid for a log that another kind of program owns.
var ErrWrongKind = errors.New("it belongs to another program")

// ProgramMark is the inner form of btrlog.Mark, which documents the fields. It is part of the log's
// record, so one compare-and-swap orders it against every open and every trim.
type ProgramMark struct {
	Kind      string `json:"kind"`
	Label     string `json:"label,omitempty"`
	Trimmable bool   `json:"trimmable,omitempty"`
}

// Check accepts the zero mark too.
func (m ProgramMark) Check() error {
	const allowed = "abcdefghijklmnopqrstuvwxyz0123456789.-"
	switch {
	case m == ProgramMark{}:
		return nil
	case m.Kind == "" || len(m.Kind) > maxKindBytes || strings.Trim(m.Kind, allowed) != "":
		return fmt.Errorf("the kind is %.80q; it must have 1 to %d lower-case letters, digits, '.' and '-'",
			m.Kind, maxKindBytes)
	case len(m.Label) > maxLabelBytes || !utf8.ValidString(m.Label) || strings.ContainsFunc(m.Label, unicode.IsControl):
		// An operator's terminal would take control characters for commands.
		return fmt.Errorf("the label is %.80q; it must be text of at most %d bytes, without control characters",
			m.Label, maxLabelBytes)
	}
	return nil
}

// String returns the kind and the label, or "none".
func (m ProgramMark) String() string {
	switch {
	case m.Kind == "":
		return "none"
	case m.Label == "":
		return m.Kind
	}
	return fmt.Sprintf("%s (%s)", m.Kind, m.Label)
}

// AdmitOpen refuses a writer of another kind than the log's. The empty kind is one too. A
// read-only log admits only the mirror.
func (r *LogRecord) AdmitOpen(kind string) error {
	if err := r.admitRole("open", kind); err != nil || IsMirror(kind) {
		return err
	}
	if r.Mark.Kind == "" || r.Mark.Kind == kind {
		return nil
	}
	return r.wrongKind("open", "nobody was fenced; check the name of the log")
}

// AdmitTrim refuses a trim or a retention limit that could take records from the log's owner.
func (r *LogRecord) AdmitTrim(kind string) error {
	if err := r.admitRole("trim", kind); err != nil || IsMirror(kind) {
		return err
	}
	if r.Mark.Kind == "" || r.Mark.Kind == kind || r.Mark.Trimmable {
		return nil
	}
	return r.wrongKind("trim", "only that program knows which records it needs, so let it trim the log")
}

func (r *LogRecord) wrongKind(op, advice string) error {
	return logOperation(op, r.Name).err(ErrInvalid, fmt.Errorf("%w, of kind %v: %s", ErrWrongKind, r.Mark, advice))
}

// SetMark replaces a log's mark. The zero mark removes it. Errors are those of Trim.
func (c *Catalog) SetMark(ctx context.Context, name string, id protocol.LogID, mark ProgramMark) (Log, error) {
	w := logOperation("mark", name)
	if err := mark.Check(); err != nil {
		return Log{}, w.err(ErrInvalid, err)
	}
	var refusal error
	log, err := c.change(ctx, w, name, id, func(next *LogRecord) bool {
		refusal = nil
		if next.Mark == mark {
			return false
		}
		if refusal = next.admitRole("mark", ""); refusal != nil {
			return false
		}
		if mark.Kind != "" && next.AdmitOpen(mark.Kind) != nil {
			refusal = next.wrongKind("mark", "check the name of the log, or remove that mark first")
			return false
		}
		if mark.Kind != "" && !mark.Trimmable && next.Options.Retention != (Retention{}) {
			refusal = w.err(ErrInvalid, errors.New("the log has a retention limit, which would go on removing "+
				"records that its owner needs: remove the limit first"))
			return false
		}
		next.Mark = mark
		return true
	})
	return log, cmp.Or(err, refusal)
}

// AdmitOptions refuses a new retention limit as it would a trim. Anybody may remove one.
func (r *LogRecord) AdmitOptions(kind string, next Options) error {
	old, limit := r.Options.Retention, next.Retention
	if limit.Age != 0 && limit.Age != old.Age || limit.Bytes != 0 && limit.Bytes != old.Bytes {
		return r.AdmitTrim(kind)
	}
	return nil
}

// SetOptionsAs is SetOptions for a client of the given kind; see AdmitOptions.
func (c *Catalog) SetOptionsAs(
	ctx context.Context, name string, id protocol.LogID, kind string, update func(*Options),
) (Log, error) {
	var refusal error
	log, err := c.change(ctx, logOperation("set options of", name), name, id, func(next *LogRecord) bool {
		wanted := next.Options
		update(&wanted)
		refusal = next.AdmitOptions(kind, wanted)
		if refusal != nil || wanted == next.Options {
			return false
		}
		next.Options = wanted
		return true
	})
	return log, cmp.Or(err, refusal)
}

// ReadWithoutLabel reads the object of a log's record. If the log's mark is of the given kind, it
// leaves the label out. Errors are those of the store.
func ReadWithoutLabel(ctx context.Context, store objstore.Store, key, kind string) ([]byte, objstore.Info, error) {
	var record LogRecord
	body, info, err := objstore.ReadAll(ctx, store, key, record.limit())
	if err != nil {
		return nil, info, err
	}
	if err := record.decode(body); err != nil {
		return nil, info, fmt.Errorf("%w: %w", objstore.ErrDamaged, err)
	}
	if record.Mark.Kind == kind {
		record.Mark.Label = ""
		body, err = record.encode()
		info.Size = int64(len(body))
	}
	return body, info, err
}
