package meta

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/btrlog/btrlog/internal/protocol"
)

// ErrReadOnly is the cause of an ErrInvalid for a log whose home is another cluster.
var ErrReadOnly = errors.New("it is read-only here")

// RoleKind says who may append to a log that two clusters have.
type RoleKind string

// The kinds of role. A log that was never mirrored is Writable.
const (
	Writable  RoleKind = ""
	Copy      RoleKind = "copy"      // only the mirror appends
	Sealed    RoleKind = "sealed"    // nobody appends, because the log moves away
	Promoting RoleKind = "promoting" // nobody appends yet, because the log moves here
)

// Breakage is the reason why a copy is not whole.
type Breakage string

// The kinds of breakage.
const (
	Seeding    Breakage = "seeding"    // the copy is new
	LostPlace  Breakage = "lost-place" // the original has trimmed records before they were copied
	Incomplete Breakage = "incomplete" // the copy has lost or trimmed records that the original has
)

const (
	// termEpochs is the number of epochs in a term. Programs store epochs and compare them, so
	// they must keep rising when a log changes its cluster.
	termEpochs = 1_000_000_000
	// maxTerm keeps epochs exact in the JSON tools that have only floating-point numbers.
	maxTerm = 1_000_000
	// maxRoleText limits each text of a role.
	maxRoleText = 512
)

// Role is the part of a log's record that orders the clusters which have the log. One
// compare-and-swap orders it against every open and every trim.
type Role struct {
	Kind RoleKind `json:"kind,omitempty"`
	// Term counts how often the log has changed its home. Of two clusters that both admit writers,
	// the one with the higher term is right. A sealed log has the term of its new home.
	Term uint64 `json:"term,omitempty"`
	// Cluster is the id of the log's home, and Home says in words where that is. Both are empty if
	// it is this cluster.
	Cluster string `json:"cluster,omitempty"`
	Home    string `json:"home,omitempty"`
	// Shared is the last LSN that this term has taken over from the one before. Next is the first
	// LSN of its own. The LSNs between them are skipped. Whoever takes over a term takes over Next
	// too, so that a promotion skips more than any earlier one even if it lacks that one's gap.
	Shared protocol.LSN `json:"shared,omitempty"`
	Next   protocol.LSN `json:"next,omitempty"`
	// Broken, if not empty, says why a copy cannot stand in for its original. If Intact is not
	// zero, the records up to there can.
	Broken Breakage     `json:"broken,omitempty"`
	Intact protocol.LSN `json:"intact,omitempty"`
	// Trimmed is a trim point that the original had when it had no more records than the copy.
	Trimmed protocol.LSN `json:"trimmed,omitempty"`
	// Seed is the last record that the original had trimmed when the copy was seeded. The copy
	// lacks records up to there, so it must be trimmed before it gets a writer.
	Seed protocol.Mark `json:"seed,omitzero"`
	// Orphan means that the log was deleted in its home. A sealed orphan awaits its rejoin.
	Orphan bool `json:"orphan,omitempty"`
}

func (r Role) validate() error {
	switch {
	case !slices.Contains([]RoleKind{Writable, Copy, Sealed, Promoting}, r.Kind):
		return fmt.Errorf("the role %.80q is unknown", r.Kind)
	case !slices.Contains([]Breakage{"", Seeding, LostPlace, Incomplete}, r.Broken):
		return fmt.Errorf("the breakage %.80q is unknown", r.Broken)
	case r.Term > maxTerm || max(r.Shared, r.Next, r.Intact, r.Trimmed, r.Seed.LSN) > protocol.MaxLSN:
		return fmt.Errorf("the role has the term %d, or an LSN that is out of range", r.Term)
	case max(len(r.Cluster), len(r.Home)) > maxRoleText:
		return fmt.Errorf("a text of the role has more than %d bytes", maxRoleText)
	}
	return CheckOpener(r.Cluster + r.Home)
}

// nextEpoch returns the epoch of the next open.
func (r *LogRecord) nextEpoch() protocol.Epoch {
	return max(r.Epoch+1, protocol.Epoch(r.Role.Term*termEpochs))
}

// mirrorPrefix begins the kind of no mark.
const mirrorPrefix = "mirror in term "

// MirrorKind returns the kind of client that may change a read-only log. It names a term, so that
// a mirror which was frozen during a switch can change nothing afterwards.
func MirrorKind(term uint64) string { return mirrorPrefix + strconv.FormatUint(term, 10) }

// IsMirror reports whether a kind comes from MirrorKind.
func IsMirror(kind string) bool { return strings.HasPrefix(kind, mirrorPrefix) }

// ReadOnly returns an error that names the log's home, or nil if that is this cluster.
func (r Role) ReadOnly() error {
	switch {
	case r.Kind == Writable:
		return nil
	case r.Kind == Promoting:
		return fmt.Errorf("%w until 'btrlog mirror switch' or 'promote' has finished; "+
			"if that command has ended, repeat it", ErrReadOnly)
	case r.Orphan && r.Kind == Sealed:
		return fmt.Errorf("%w, because it was deleted in its newer home, %s; "+
			"'btrlog mirror rejoin' saves its last records", ErrReadOnly, r.Home)
	case r.Orphan:
		return fmt.Errorf("%w, as the copy of a log that was deleted in %s", ErrReadOnly, r.Home)
	default:
		return fmt.Errorf("%w: its home is %s; write to it there", ErrReadOnly, r.Home)
	}
}

// admitRole refuses all but the mirror on a read-only log, and the mirror on any other.
func (r *LogRecord) admitRole(op, kind string) error {
	w := logOperation(op, r.Name)
	switch {
	case IsMirror(kind) && (r.Role.Kind == Writable || kind != MirrorKind(r.Role.Term)):
		return w.err(ErrFenced, errors.New("its role has changed"))
	case !IsMirror(kind) && r.Role.Kind != Writable:
		return w.err(ErrInvalid, r.Role.ReadOnly())
	}
	return nil
}

// AdmitAppends is AdmitOpen for a writer that appends.
func (r *LogRecord) AdmitAppends(kind string) error {
	if err := r.AdmitOpen(kind); err != nil || !IsMirror(kind) || r.Role.Kind == Copy {
		return err
	}
	return logOperation("open", r.Name).err(ErrFenced, errors.New("it is no copy any more"))
}

// Retention returns the limits that the nodes apply. A read-only log only keeps its limits for
// later, or a wrong one would destroy both copies at once.
func (r *LogRecord) Retention() Retention {
	if r.Role.Kind != Writable {
		return Retention{}
	}
	return r.Options.Retention
}

// CreateCopy creates an empty log with the name, id, options and mark of another cluster's log.
// Errors: ErrExists if another log has the name, ErrDeleted if this cluster has deleted a log with
// that id, and those of Create.
func (c *Catalog) CreateCopy(ctx context.Context, original *LogRecord, role Role) (Log, error) {
	name, id := original.Name, original.ID
	w := logOperation("create a copy of", name)
	claim := claimJSON{Format: firstVersion, ID: hex64(id), Name: name, Nonce: c.Nonce(), At: c.cfg.Now().UTC()}
	created, err := c.createOnce(ctx, w, c.idKey(id), claim)
	if err == nil && !created {
		err = c.checkClaim(ctx, w, name, id)
	}
	if err != nil {
		return Log{}, err
	}
	return swap(ctx, c, w, c.logKey(name), nil, func(old *LogRecord) (*LogRecord, error) {
		switch {
		case old == nil:
		case old.ID == id && old.State == Live:
			return nil, nil
		case old.ID == id:
			return nil, w.err(ErrDeleted, nil)
		case old.State == Live:
			return nil, w.err(ErrExists, nil)
		default:
			// A copy with this id may have come and gone while this call was frozen.
			if err := cmp.Or(c.checkClaim(ctx, w, name, id), c.markDeleted(ctx, w, old)); err != nil {
				return nil, err
			}
		}
		return &LogRecord{Name: name, ID: id, State: Live, Options: original.Options, Mark: original.Mark,
			Role: role, TrimBefore: 1, Created: original.Created}, nil
	})
}

// checkClaim verifies that an id is reserved for the name, and that no log with it was deleted.
func (c *Catalog) checkClaim(ctx context.Context, w operation, name string, id protocol.LogID) error {
	claimed, err := c.NameOf(ctx, id)
	if err != nil {
		return err
	}
	if claimed != name {
		return w.err(ErrInvalid, fmt.Errorf("its id %v belongs to another log in this cluster", id))
	}
	if _, err := c.LoadByID(ctx, id); !errors.Is(err, ErrNotFound) {
		return err
	}
	return nil
}

// SetRole replaces the role that the caller has seen. It returns ErrFenced if the role has changed
// since. With unopened, it also returns that if a client has opened the log since; the log then
// still ends where the caller has found its end. Other errors are those of Trim.
func (c *Catalog) SetRole(ctx context.Context, seen *LogRecord, role Role, unopened bool) (Log, error) {
	w := logOperation("change the role of", seen.Name)
	var refusal error
	log, err := c.change(ctx, w, seen.Name, seen.ID, func(next *LogRecord) bool {
		refusal = nil
		switch {
		case next.Role == role:
			return false
		case next.Role != seen.Role:
			refusal = w.err(ErrFenced, errors.New("another command has changed it meanwhile"))
		case unopened && next.UserEpoch() != seen.UserEpoch():
			refusal = fenced(w, next)
		}
		if role.Kind == Copy && next.Role.Kind != Copy {
			next.Holds = mirroredHolds(next.Holds) // their readers move with the log
		}
		next.Role = role
		return refusal == nil
	})
	return log, cmp.Or(err, refusal)
}

// mirroredStamp tells the original's holds from those of the copy's own readers.
const mirroredStamp = "mirrored-"

// IsMirrored reports whether a hold of a copy stands for one of the original.
func (h Hold) IsMirrored() bool { return strings.HasPrefix(h.Stamp, mirroredStamp) }

func mirroredHolds(holds []Hold) []Hold {
	holds = slices.Clone(holds)
	for i, h := range holds {
		if !h.IsMirrored() {
			holds[i].Stamp = mirroredStamp + h.Stamp[:min(len(h.Stamp), 64)]
		}
	}
	return holds
}

// imitate gives a copy the settings of its original, and reports whether that has changed it.
func (r *LogRecord) imitate(original *LogRecord) bool {
	before := r.clone()
	r.Mark = original.Mark
	if !original.Declared.IsZero() { // its cluster's level may allow none
		r.Declared = original.Declared.clone()
	}
	r.Generation = max(r.Generation, original.Generation)
	r.Options.Retention = original.Options.Retention
	r.Options.FlushAge = original.Options.FlushAge
	r.Holds = mirroredHolds(original.Holds)
	for i := range r.Holds {
		r.Holds[i].From = max(r.Holds[i].From, r.TrimBefore)
	}
	for _, own := range before.Holds {
		taken := slices.ContainsFunc(r.Holds, func(h Hold) bool { return h.Name == own.Name })
		if !own.IsMirrored() && !taken && len(r.Holds) < MaxHolds {
			r.Holds = append(r.Holds, own)
		}
	}
	slices.SortFunc(r.Holds, func(a, b Hold) int { return cmp.Compare(a.Name, b.Name) })
	return r.Mark != before.Mark || r.Generation != before.Generation || r.Options != before.Options ||
		holdChanges(before.Holds, r.Holds) != "" || !r.Declared.Equal(before.Declared)
}

// Imitate gives a copy the mark, the declaration, the generation, the holds, the retention limits
// and the flush age of its original. It sends no request if the copy had them when it was seen.
// Errors are those of SetRole.
func (c *Catalog) Imitate(ctx context.Context, seen Log, original *LogRecord) (Log, error) {
	original, err := c.storable(ctx, original)
	if err != nil {
		return Log{}, err
	}
	if !seen.Record.clone().imitate(original) {
		return seen, nil
	}
	var refusal error
	log, err := c.change(ctx, logOperation("update", original.Name), original.Name, original.ID,
		func(next *LogRecord) bool {
			refusal = next.AdmitAppends(MirrorKind(seen.Record.Role.Term))
			return refusal == nil && next.imitate(original)
		})
	return log, cmp.Or(err, refusal)
}

// TermOf returns the term in which an epoch was given out. A tombstone has no role, but keeps the
// log's last epoch.
func TermOf(e protocol.Epoch) uint64 { return uint64(e) / termEpochs }
