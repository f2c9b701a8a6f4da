package meta

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// A mirror keeps two small objects beside each copy. They need no format level, because release
// 0.4.0 ignores them, and without them a mirror only compares more and waits longer. They do not
// lie in MirrorDir, of which that release lists only the first page.

const (
	// CopyDir has a directory for each copy, which is named by the log's id.
	CopyDir = "copies/"

	copyNoteName  = "/note.json"
	copyWaitsName = "/waits.json"
	maxCopyBytes  = 8 << 20
)

// CopyNote says of which history a copy is a prefix. It stays when the copy becomes the home.
// Its times are as in a MirrorReport.
type CopyNote struct {
	Format  int       `json:"format"`
	Written time.Time `json:"written"`
	// Source is the id of the cluster whose records the copy has, and Term that cluster's term.
	Source string `json:"source"`
	Term   uint64 `json:"term"`
	// History is the end of the source's history. All records of the copy, except those in Doubt,
	// were the source's when that was so. Owner stands for the open of the last entry, or is zero.
	History protocol.History `json:"history"`
	Owner   protocol.Nonce   `json:"owner,omitempty"`
	// Doubt has the LSNs that are not proved. If Differs is set, the first of them was found to be
	// another record than the source's, or one that the source lacks.
	Doubt   protocol.Range `json:"doubt,omitzero"`
	Differs bool           `json:"differs,omitempty"`
	// Inherited means that the doubt comes only from the lack of a note, as with a copy of release
	// 0.4.0. Such a copy is likely right, so it takes records while it is compared.
	Inherited bool `json:"inherited,omitempty"`
	// Left means that the source was not the log's home any more when the mirror last looked.
	Left bool `json:"left,omitempty"`

	// Since is when the copy began to follow this source in this term. An older report is not about
	// it. The source had committed nothing above End before Covered, unless that is zero.
	Since   time.Time    `json:"since"`
	End     protocol.LSN `json:"end"`
	Covered time.Time    `json:"covered,omitzero"`
	// BySwitch means that a switch has made this claim, and that no mirror has completed a round
	// since. A mirror may not know of the new home yet, so the times in its report do not count.
	BySwitch bool `json:"by_switch,omitempty"`

	ETag string `json:"-"` // empty if no such note is stored
}

// CopyWaits says since when a copy has kept what its original has given up. Its times are on the
// clock MirrorReport.RanMS of one mirror, so neither a restart nor a wrong date moves a deletion.
type CopyWaits struct {
	Format int    `json:"format"`
	Mirror string `json:"mirror"` // the id of the mirror's own log
	Term   uint64 `json:"term"`

	Trims   []WaitingTrim    `json:"trims,omitempty"`
	Objects map[string]int64 `json:"objects,omitempty"`    // by their keys below the root
	Deleted *int64           `json:"deleted_ms,omitempty"` // the original itself
}

// WaitingTrim is an entry of CopyWaits.Trims.
type WaitingTrim struct {
	Last    protocol.Mark `json:"last"`
	SinceMS int64         `json:"since_ms"`
}

func (c *Catalog) copyKey(id protocol.LogID, name string) string {
	return c.cfg.Root + CopyDir + id.String() + name
}

// LoadCopyNote returns the note beside a log. If that is missing or unusable, the result has no
// Source. Errors: ErrUnavailable.
func (c *Catalog) LoadCopyNote(ctx context.Context, id protocol.LogID) (CopyNote, error) {
	var note CopyNote
	info, usable, err := c.loadBeside(ctx, c.copyKey(id, copyNoteName), &note, &note.Format)
	if !usable || note.History.Validate() != nil || CheckOpener(note.Source) != nil {
		note = CopyNote{}
	}
	turnBack(aheadOfStore(note.Written, info), &note.Written, &note.Since, &note.Covered)
	note.ETag = info.ETag
	return note, err
}

// StoreCopyNote replaces the note that has note.ETag, and returns the new one. Errors: ErrFenced if
// another program has written one since, and ErrUnavailable.
func (c *Catalog) StoreCopyNote(ctx context.Context, id protocol.LogID, note CopyNote) (CopyNote, error) {
	note.Format = firstVersion
	when := objstore.IfAbsent()
	if note.ETag != "" {
		when = objstore.IfMatch(note.ETag)
	}
	info, err := c.storeBeside(ctx, c.copyKey(id, copyNoteName), note, when)
	note.ETag = info.ETag
	return note, err
}

// LoadCopyWaits returns the zero value if the object is missing or unusable. Errors:
// ErrUnavailable.
func (c *Catalog) LoadCopyWaits(ctx context.Context, id protocol.LogID) (CopyWaits, error) {
	var waits CopyWaits
	_, usable, err := c.loadBeside(ctx, c.copyKey(id, copyWaitsName), &waits, &waits.Format)
	if !usable {
		return CopyWaits{}, err
	}
	return waits, nil
}

// StoreCopyWaits needs no condition, because each entry counts only while the original still lacks
// what it names. Errors: ErrUnavailable.
func (c *Catalog) StoreCopyWaits(ctx context.Context, id protocol.LogID, waits CopyWaits) error {
	waits.Format = firstVersion
	_, err := c.storeBeside(ctx, c.copyKey(id, copyWaitsName), waits, objstore.Always())
	return err
}

// loadBeside reads an object that the caller can do without. The info has its ETag also if it is
// unusable, so that it can be replaced.
func (c *Catalog) loadBeside(
	ctx context.Context, key string, into any, format *int,
) (_ objstore.Info, usable bool, _ error) {
	body, info, err := objstore.ReadAll(ctx, c.store, key, maxCopyBytes)
	if errors.Is(err, objstore.ErrDamaged) || errors.Is(err, objstore.ErrTooLarge) {
		info, err = c.store.Head(ctx, key)
	}
	switch {
	case errors.Is(err, objstore.ErrNotFound):
		return objstore.Info{}, false, nil
	case err != nil:
		return objstore.Info{}, false, operation{op: "load", object: key}.err(ErrUnavailable, err)
	}
	return info, json.Unmarshal(body, into) == nil && *format == firstVersion, nil
}

func (c *Catalog) storeBeside(
	ctx context.Context, key string, value any, when objstore.Condition,
) (objstore.Info, error) {
	w := operation{op: "store", object: key}
	body, err := json.Marshal(value)
	if err != nil {
		return objstore.Info{}, w.err(ErrInvalid, err)
	}
	info, err := objstore.Write(ctx, c.store, key, body, nil, when)
	switch {
	case errors.Is(err, objstore.ErrPrecondition):
		return info, w.err(ErrFenced, fmt.Errorf("another program has changed it: %w", err))
	case err != nil:
		return info, w.err(ErrUnavailable, err)
	}
	return info, nil
}
