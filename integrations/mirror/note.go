package mirror

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
	"github.com/btrlog/btrlog/internal/protocol"
)

// This file keeps the note beside a pair's copy.

// prove brings the note up to the original's history.
func (p *pair) prove(ctx context.Context, opening bool) (err error) {
	if !opening {
		// A reader that has seen a record never learns that it was lost.
		if p.source, err = p.link.from.openReader(ctx, p.original()); err != nil {
			return err
		}
	}

	// The fence may replace the note, and compareEpochOf needs the history of the old one.
	noted := p.view.note
	if err := p.fenceForProof(ctx); err != nil {
		return err
	}

	progress := func(note meta.CopyNote) error { return p.storeNote(ctx, note) }
	proof, err := p.link.prove(ctx, unsealed(p.view), p.end, progress)
	if err != nil {
		return err
	}
	if err := proof.compareEpochOf(ctx, &noted); err != nil {
		return err
	}

	// The role changes before the final note. After a crash in the other order, the note would have
	// no doubt left, and nothing would mark the records that were never compared.
	if err := p.dropUnproved(ctx, proof); err != nil {
		return err
	}

	p.inherited = nil
	if proof.note.Inherited {
		p.inherited = proof
	}
	return p.storeNote(ctx, proof.note)
}

// noteSurplus keeps a copy diverged when the source trims its record of the gap.
func (p *pair) noteSurplus(ctx context.Context) error {
	lost, _ := pairs.Surplus(&unsealed(p.view).original.Record, p.replica(), p.end)
	note := p.view.note
	note.Source = cmp.Or(note.Source, p.link.from.id)
	if note.Doubt != (protocol.Range{}) && note.Doubt.From < lost.From {
		note.History = nil // the earlier records in doubt are compared after the rejoin
	}
	note.Doubt = protocol.Range{From: lost.From, To: p.end}
	note.Differs = true
	note.Inherited = false
	return p.storeNote(ctx, note)
}

// dropUnproved has a promotion trim the records that can no longer be compared. Only a log with
// memory durability can have replaced them in the course of its work.
func (p *pair) dropUnproved(ctx context.Context, proof *proof) (err error) {
	if !proof.unproved || !p.mayLoseRecords() || p.end < p.original().TrimBefore-1 {
		return nil
	}
	proof.unproved = false
	p.view.replica, err = p.link.to.amendRole(ctx, p.replica(), func(role *meta.Role) {
		role.Seed = lastTrimmed(p.original())
	})
	return err
}

// storeNote keeps the claim of the present note, unless that is about another course of the copy.
// It sends no request if nothing has changed.
func (p *pair) storeNote(ctx context.Context, note meta.CopyNote) error {
	old := &p.view.note
	note.ETag = old.ETag
	note.Since = old.Since
	note.End = old.End
	note.Covered = old.Covered
	note.BySwitch = old.BySwitch

	anew := note.Source != old.Source || note.Term != old.Term || note.Differs != old.Differs || old.Left ||
		old.End > p.end
	if anew {
		note.Since = time.Now()
		note.End = p.end
		note.Covered = time.Time{}
		note.BySwitch = false
	}

	same := slices.Equal(note.History, old.History) && note.Owner == old.Owner && note.Doubt == old.Doubt &&
		note.Inherited == old.Inherited
	if same && !anew {
		return nil
	}
	return p.replaceNote(ctx, note)
}

func (p *pair) replaceNote(ctx context.Context, note meta.CopyNote) error {
	stored, err := p.link.to.storeNote(ctx, p.replica().ID, note)
	if err != nil {
		return err
	}
	p.view.note = stored
	p.notedAt = time.Now()
	return nil
}

// completed takes note of a round that began at the given time. Only the first one goes into the
// note, because the report has the later ones.
func (p *pair) completed(ctx context.Context, began time.Time) error {
	p.completeEnd = p.end
	p.completeAt = began
	if hasMirrorsClaim(&p.view.note) {
		return nil
	}
	return p.vouch(ctx)
}

func hasMirrorsClaim(note *meta.CopyNote) bool { return !note.Covered.IsZero() && !note.BySwitch }

// vouch puts the last round into the note, which speaks for a copy that is at rest.
func (p *pair) vouch(ctx context.Context) error {
	note := p.view.note
	if p.completeAt.IsZero() || note.End == p.completeEnd && hasMirrorsClaim(&note) {
		return nil
	}
	if note.BySwitch {
		note.BySwitch = false
		note.Since = time.Now() // an earlier report may have passed over the log
	}
	note.End = p.completeEnd
	note.Covered = p.completeAt
	return p.replaceNote(ctx, note)
}

// compareInherited compares one more stride of the records for which no note has ever vouched.
func (p *pair) compareInherited(ctx context.Context) error {
	proof := p.inherited
	proof.end = p.end
	if err := proof.advance(ctx); err != nil {
		return err
	}

	if err := p.dropUnproved(ctx, proof); err != nil {
		return err
	}

	if proof.note.Inherited && time.Since(p.notedAt) < noteProgressEvery {
		return nil
	}
	if !proof.note.Inherited {
		p.inherited = nil
	}
	if err := p.storeNote(ctx, proof.note); err != nil {
		return err
	}

	if proof.note.Doubt == (protocol.Range{}) || proof.note.Inherited {
		return nil
	}
	return p.link.stuckBy(pairs.Differs, &p.view)
}
