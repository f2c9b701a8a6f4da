package archive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Only Remove deletes objects from the archive, and only for one of two reasons:
//
//   - The object is not needed (AD1). The metadata already records that the whole object is below
//     the trim point, or that its log is deleted. Neither can be undone, so a delayed delete
//     request is still safe.
//   - The object is redundant (AD2). For a pack, every needed record was read intact from packs
//     whose names sort later. For a segment object, every record was read from a committed object
//     of the same label that contains more records or proves more of them. In both cases the other
//     copy must be older than the maximum listing lag, or a reader might find neither copy.
//
// In both cases the other copy comes later in a strict order, so two deletions cannot justify each
// other. Suppose that the other copy is also deleted. Then its records were first read from a third
// object, later in the order. This chain is finite and ends at a copy that still exists. Any number
// of processes can therefore delete concurrently, and may pause for any time between reading and
// deleting. A merged pack has a higher level than its sources, so its name sorts after theirs.
//
// Once a node has seen a pack, it may therefore rely on the pack's records staying archived (P13),
// even if the pack itself is deleted.

// Garbage is an object that can be deleted. Remove accepts only values created by this package.
type Garbage struct {
	Key  string
	Size int64 // bytes
	// Log is the log of a segment object, or 0 for a pack.
	Log protocol.LogID
	Why Reason

	proven bool // AD1 or AD2 holds
}

// Reason says why an object is garbage.
type Reason string

// Reasons for deleting an object.
const (
	// Trimmed means that the whole object is below the trim point.
	Trimmed Reason = "trimmed"
	// OfDeletedLog means that the object's log is deleted.
	OfDeletedLog Reason = "log deleted"
	// Merged means that all of this pack's needed records are now in later packs.
	Merged Reason = "merged"
	// Unwanted means that every record in the pack is trimmed or belongs to a deleted log.
	Unwanted Reason = "all trimmed or deleted"
	// Duplicated means that all of this object's needed records are also in other objects (AD2).
	Duplicated Reason = "doubled"
)

// Garbage visits the objects that Trim would delete from a log's archive. The caller must meet
// Trim's precondition before it deletes them. Garbage reports an object as a duplicate only after
// reading the other copy of its records. That copy must predate the cutoff time "old" (AD2). The
// boolean result is true if a duplicate was skipped because the other copy is too recent.
func (a *Archive) Garbage(ctx context.Context, log protocol.LogID, below protocol.LSN, old time.Time,
	visit func(Garbage) error) (later bool, err error) {
	why := Trimmed
	if below > protocol.MaxLSN {
		why = OfDeletedLog
	}
	prefix, cursor := a.logPrefix(log), ""
	d := duplicateFinder{a: a, ctx: ctx, old: old, visit: visit}
	for {
		page, err := a.list(ctx, prefix, cursor, 0)
		if err != nil {
			return false, fmt.Errorf("archive: listing the objects of log %v: %w", log, err)
		}
		for _, o := range page.Objects {
			cursor = o.Key
			// Include damaged objects, because the key alone shows that they are trimmed.
			if k, err := a.ParseKey(o.Key); err == nil && k.Last < below {
				if err := visit(Garbage{o.Key, o.Size, log, why, true}); err != nil {
					return false, err
				}
			} else if _, ok := a.usable(o); ok {
				if err := d.add(k, o); err != nil {
					return false, err
				}
			}
		}
		if !page.More || len(page.Objects) == 0 {
			err := d.end()
			return d.later, err
		}
	}
}

// GarbagePacks visits the packs that can be deleted. A pack qualifies if each of its records is
// either no longer needed or also stored in another pack. Records end up in several packs through
// merging, or when two nodes archive the same records.
//
// GarbagePacks changes nothing, but reads every copy that it relies on (AD2). It considers only
// readable packs that predate the cutoff time "old".
func (a *Archive) GarbagePacks(ctx context.Context, old time.Time, keep Keep, visit func(Garbage) error) error {
	packs, err := a.allPacks(ctx)
	if err != nil {
		return err
	}
	replaced, err := a.replacements(ctx, packs, old)
	if err != nil {
		return err
	}
	order := sortsAfter
	if protocol.Mutated(a.options.Rules.SpareLater) {
		order = func(holder, p *pack) bool { return holder.name < p.name }
	}
	s := redundancyCheck{a: a, old: old, keep: keep, packs: packs, replaced: replaced, order: order}
	settled := slices.DeleteFunc(slices.Clone(packs), func(p *pack) bool { return !p.settled(old) })
	for len(settled) > 0 {
		some := portion(settled)
		settled = settled[len(some):]
		verdicts, err := s.decide(ctx, some)
		if err != nil {
			return err
		}
		for _, f := range verdicts {
			if by, ok := replaced[f.p.hash]; ok && by.level > f.p.level && f.why == Duplicated {
				f.why = Merged
			}
			if f.why == "" {
				continue
			}
			if err := visit(f.garbage()); err != nil {
				return err
			}
		}
	}
	return nil
}

// portion returns the longest prefix of packs whose directories fit within mergeDirectory entries.
// It returns at least one pack.
func portion(packs []*pack) []*pack {
	entries := 0
	for i, p := range packs {
		if entries += int(p.members); entries > mergeDirectory && i > 0 {
			return packs[:i]
		}
	}
	return packs
}

func (f *verdict) garbage() Garbage { return Garbage{f.p.name, f.p.size, 0, f.why, true} }

// Remove deletes an object. It is the only function that deletes from the archive. Deletion is
// idempotent, so Remove retries after an unknown outcome.
func (a *Archive) Remove(ctx context.Context, g Garbage) error {
	if !g.proven {
		return fmt.Errorf("archive: %q is not deleted, because nothing shows that it is garbage; pass only objects "+
			"that Garbage or GarbagePacks returned", g.Key)
	}
	err := a.retry(ctx, func() error {
		err := a.store.Delete(ctx, g.Key)
		a.counts.add(opDelete, err, 0)
		return err
	})
	if err != nil {
		return fmt.Errorf("archive: deleting %q (%s): %w", g.Key, g.Why, err)
	}
	timelimit.Progress(ctx)
	return nil
}

// replacement describes the packs into which a pack was merged.
type replacement struct {
	level   uint8
	settled bool // one of them is old enough to appear in every listing
}

// replacements maps the hash of a source pack to its replacement.
type replacements map[[HashBytes]byte]replacement

// replacements finds the packs that other packs name as their merge sources.
func (a *Archive) replacements(ctx context.Context, packs []*pack, old time.Time) (replacements, error) {
	replaced := make(replacements)
	for _, p := range packs {
		if p.level == 0 {
			continue
		}
		t, err := a.packTail(ctx, p)
		switch {
		case errors.Is(err, errPackGone), errors.Is(err, ErrDamaged), errors.Is(err, ErrTooNew):
			continue // merge reports unreadable packs
		case err != nil:
			return nil, err
		}
		for _, s := range t.sources {
			by := replaced[s]
			replaced[s] = replacement{max(by.level, p.level), by.settled || p.settled(old)}
		}
	}
	return replaced, nil
}
