package order

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/objstore"
)

// ownTerms let a trim or a deletion of the order log pass its own hold, and no other.
func ownTerms(dryRun bool) btrlog.Terms {
	return btrlog.Terms{DryRun: dryRun, OwnHolds: []string{ownHold}}
}

// Trim gives up the places below the given one, in whole cuts and except for the last cut. It moves
// the group's holds, so that the members' own retention or trims can remove those records. It is
// safe to repeat the call.
//
// Trim first waits until the first cut that stays is archived. If that cut is recent, this takes
// the order log's flush age. After eight minutes, Trim gives up with [btrlog.ErrUnavailable].
func (g *Group) Trim(ctx context.Context, before Place) error {
	kept, err := g.checkTrim(ctx, before)
	if err != nil || kept.lsn == 0 {
		return err
	}

	// The cuts go first (rule 2). Otherwise a record could be trimmed while it still has a place.
	if kept.lsn > g.cuts.Info().TrimBefore {
		if err := g.awaitArchived(ctx, kept.lsn); err != nil {
			return err
		}
		if err := g.client.As(mark).TrimLog(ctx, g.cuts.Info(), kept.lsn, ownTerms(false)); err != nil {
			return err
		}
	}

	// If an earlier call has trimmed further, it may not have come to the holds.
	first, err := g.firstCut(ctx)
	for _, m := range first.members {
		err = errors.Join(err, g.moveHolds(ctx, m))
	}
	return err
}

// PlanTrim makes the checks of [Group.Trim], and changes nothing. It returns the first place that
// would stay.
func (g *Group) PlanTrim(ctx context.Context, before Place) (Place, error) {
	kept, err := g.checkTrim(ctx, before)
	return kept.start(0), err
}

// checkTrim returns the first cut that stays, or the zero cut if the group has none. That is the
// one with the given place, or else the last one.
func (g *Group) checkTrim(ctx context.Context, before Place) (cut, error) {
	kept, err := g.lastCut(ctx)
	if err != nil || kept.lsn == 0 {
		return kept, err
	}
	if before > kept.last+1 {
		return cut{}, fmt.Errorf("%w: cannot trim below place %d: the group ends at %d", btrlog.ErrInvalid, before,
			kept.last)
	}
	if before <= kept.last {
		lsn, err := g.cuts.Seek(ctx, btrlog.Position(before))
		if err == nil {
			kept, err = g.cutAt(ctx, lsn)
		}
		if errors.Is(err, btrlog.ErrTrimmed) {
			kept, err = g.firstCut(ctx)
		}
		if err != nil {
			return cut{}, err
		}
	}

	// The holds of a copy's members follow their originals, even if no cut is left to trim.
	if err := g.cuts.Info().CheckWritable(); err != nil {
		return cut{}, err
	}
	if err := g.client.As(mark).TrimLog(ctx, g.cuts.Info(), kept.lsn, ownTerms(true)); err != nil {
		return cut{}, err
	}
	return kept, g.checkMayMoveHolds(ctx, kept.members)
}

func (g *Group) checkMayMoveHolds(ctx context.Context, members []Member) error {
	for _, m := range members {
		if err := g.client.CheckRights(ctx, m.Name, btrlog.RightTrim); err != nil {
			return err
		}
	}
	return nil
}

// archivePatience covers the default flush age, and the nodes' turns at writing a pack.
const archivePatience = 8 * time.Minute

// awaitArchived must precede a trim up to a cut. Only the cuts know the members and the places, so
// the loss of all nodes must leave one.
func (g *Group) awaitArchived(ctx context.Context, cut btrlog.LSN) error {
	if cut == 1 { // nothing lies before it
		return nil
	}
	ctx, cancel := objstore.WithStallTimeout(ctx, archivePatience)
	defer cancel()
	if err := g.cuts.AwaitArchived(ctx, cut); err != nil {
		return fmt.Errorf("nothing was trimmed: %w", err)
	}
	return nil
}

// moveHolds lets a member keep only what its entry in the first cut needs.
func (g *Group) moveHolds(ctx context.Context, m Member) error {
	info, err := g.client.Info(ctx, m.Name)
	if errors.Is(err, btrlog.ErrNotFound) || err == nil && info.ID != m.ID {
		return nil
	}
	for _, h := range info.Holds {
		suffix, ours := strings.CutPrefix(h.Name, g.holdPrefix())
		joins, _ := strconv.ParseUint(suffix, 10, 64)
		switch {
		case !ours || joins > m.joins:
			// The hold is somebody else's, or belongs to a join after this cut.
		case joins < m.joins || m.Left && m.count == 0:
			// It belongs to an earlier join, or the member has left before this cut.
			err = errors.Join(err, g.client.ReleaseHold(ctx, m.Name, h))
		case h.From < m.first():
			h.From = m.first()
			err = errors.Join(err, g.client.SetHold(ctx, m.Name, h))
		}
	}
	return err
}
