package archive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/timelimit"
)

// Every object that leaves the archive is deleted by Remove, for one of two reasons:
//
//	AD1  Nobody wants it. The whole object is below its log's trim point, or its log is deleted, and
//	     the metadata recorded that first. A trim point only rises and a deleted log never comes
//	     back, so the reason still holds if the request arrives late.
//	AD2  Others have it. Every record of a pack that is still wanted was read, undamaged, in packs
//	     whose names sort after its own. Every record of a segment was read in another segment of
//	     the same label that holds more, or as much and proves all of it. The store has had the copy
//	     for longer than a listing may lag: otherwise a reader could find neither.
//
// Both orders are strict, which prevents two deletions from justifying each other. Suppose the copy
// that was read is deleted too. Then its records had been read before in a third object, still
// further in the order. Such a chain is finite, and ends at a copy that nobody has deleted. So it
// does not matter who deletes, how many do so at once, or how long one of them pauses between
// reading and deleting. A merged pack has a higher level, so its name sorts after those of its
// sources.
//
// It follows that anyone who has seen a pack in the store may rely on its records (P13), although
// the pack itself may be deleted.

// Garbage is an object that nobody needs. Remove accepts only values that this package has made.
type Garbage struct {
	Key  string
	Size int64 // bytes
	// Log whose segment it is; 0 of a pack.
	Log protocol.LogID
	Why Reason

	proven bool // AD1 or AD2 holds
}

// Reason says why an object is garbage.
type Reason string

// The reasons.
const (
	// Trimmed: all of it is below the trim point.
	Trimmed Reason = "trimmed"
	// OfDeletedLog: its log is deleted.
	OfDeletedLog Reason = "log deleted"
	// Merged: all that is wanted of the pack is in later ones.
	Merged Reason = "merged"
	// Unwanted: every record in the pack is trimmed or belongs to a deleted log.
	Unwanted Reason = "all trimmed or deleted"
	// Doubled: all that is wanted of the object is in others that AD2 allows.
	Doubled Reason = "doubled"
)

// Garbage visits the objects of a log that Trim would delete; see there for what must be on record
// before they go. It reads every object on which a deletion would rely (AD2), and relies only on those
// that the store has had since before old. later reports that it left some for that reason.
func (a *Archive) Garbage(ctx context.Context, log protocol.LogID, below protocol.LSN, old time.Time,
	visit func(Garbage) error) (later bool, err error) {
	why := Trimmed
	if below > protocol.MaxLSN {
		why = OfDeletedLog
	}
	prefix, cursor := a.logPrefix(log), ""
	d := doubles{a: a, ctx: ctx, old: old, visit: visit}
	for {
		page, err := a.list(ctx, prefix, cursor, 0)
		if err != nil {
			return false, fmt.Errorf("archive: listing the objects of log %v: %w", log, err)
		}
		for _, o := range page.Objects {
			cursor = o.Key
			// Damaged objects too: their names say all that is needed.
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

// GarbagePacks visits the packs that may be deleted: those of which nothing is wanted, and those
// whose wanted records are all in other packs, because they were merged or because two nodes wrote
// the same. It considers only packs that have been in the store since before old. It changes
// nothing, but reads every copy that it relies on (AD2). It skips packs that it cannot read.
func (a *Archive) GarbagePacks(ctx context.Context, old time.Time, keep Keep, visit func(Garbage) error) error {
	packs, err := a.allPacks(ctx)
	if err != nil {
		return err
	}
	replaced, err := a.replacements(ctx, packs, old)
	if err != nil {
		return err
	}
	order := behind
	if protocol.Mutated(a.o.Rules.SpareLater) {
		order = func(holder, p *pack) bool { return holder.name < p.name }
	}
	s := spares{a: a, old: old, keep: keep, packs: packs, replaced: replaced, order: order}
	settled := slices.DeleteFunc(slices.Clone(packs), func(p *pack) bool { return !p.settled(old) })
	for len(settled) > 0 {
		some := portion(settled)
		settled = settled[len(some):]
		fates, err := s.decide(ctx, some)
		if err != nil {
			return err
		}
		for _, f := range fates {
			if by, ok := replaced[f.p.hash]; ok && by.level > f.p.level && f.why == Doubled {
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

// portion returns as many of the first packs as have directories that fit into the memory of one
// merge, but at least one.
func portion(packs []*pack) []*pack {
	entries := 0
	for i, p := range packs {
		if entries += int(p.members); entries > mergeDirectory && i > 0 {
			return packs[:i]
		}
	}
	return packs
}

func (f *fate) garbage() Garbage { return Garbage{f.p.name, f.p.size, 0, f.why, true} }

// Remove deletes an object. Nothing else deletes from the archive. After an unknown outcome it
// tries again: deleting an object that is gone is no error.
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

// replacement says by what a pack was replaced.
type replacement struct {
	level   uint8
	settled bool // the store has had it since before the time asked for
}

// replacements has, by hash, the packs that others name as merged into them.
type replacements map[[HashBytes]byte]replacement

// replacements returns, by hash, the packs that others name as merged into them.
func (a *Archive) replacements(ctx context.Context, packs []*pack, old time.Time) (replacements, error) {
	replaced := make(replacements)
	for _, p := range packs {
		if p.level == 0 {
			continue
		}
		t, err := a.packTail(ctx, p)
		switch {
		case errors.Is(err, errPackGone), errors.Is(err, ErrDamaged), errors.Is(err, ErrTooNew):
			continue // merge names it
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
