package order

import (
	"context"
	"errors"
	"slices"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
)

// An operator may give up records of the order log or of a member. A place still never names two
// records:
//
//   - The lost LSNs of a member take places like any others, and those places stay empty.
//   - Lost cuts may have given out places, so the order continues far behind the last cut that is
//     left. The records that the lost cuts had ordered get new places there.

const (
	// lsnsPerSkip is how many LSNs a log skips when its end is unknown.
	lsnsPerSkip = 1_000_000_000_000
	// placesPerSkip exceeds what the lost cuts can have ordered, even if they covered such a skip
	// in each of a thousand members.
	placesPerSkip Place = 1000 * lsnsPerSkip
)

// Gap is a range of places that have no record, because an operator has accepted a loss.
type Gap struct {
	First, Last Place
	// Log is the member that has lost records, or the group itself if it has lost cuts.
	Log string
}

// cutAt returns the last cut at or before a committed LSN that was not given up. LSN 0 is the empty
// one before the first.
func (g *Group) cutAt(ctx context.Context, lsn btrlog.LSN) (cut, error) {
	if lsn == 0 {
		return cut{}, nil
	}
	record, err := g.cuts.Read(ctx, lsn, nil)
	if err == nil {
		return decode(lsn, record)
	}
	if !errors.Is(err, btrlog.ErrDataLoss) {
		return cut{}, err
	}
	info, failure := g.client.Info(ctx, g.cuts.Name())
	if failure != nil {
		return cut{}, failure
	}
	if before := own.Surviving(info, lsn); before < lsn {
		return g.cutAt(ctx, before)
	}
	return cut{}, err
}

// resume returns the cut that a new owner of the order log continues. If the last cuts were lost,
// it first commits one that passes all places which they may have given out.
func (g *Group) resume(ctx context.Context, w *btrlog.Writer) (cut, error) {
	end := w.Committed()
	c, err := g.cutAt(ctx, end)
	if err != nil || c.lsn == end {
		return c, err
	}
	// Each earlier restore may have made such a jump, in a cut that is lost by now.
	skips := (end - c.lsn + lsnsPerSkip - 1) / lsnsPerSkip
	next := c.successor()
	next.lsn = end + 1
	next.last += Place(skips) * placesPerSkip
	return next, commit(ctx, w, next)
}

// followsGap reports whether the cuts just before an LSN were given up.
func (g *Group) followsGap(ctx context.Context, lsn btrlog.LSN) (bool, error) {
	info, err := g.client.Info(ctx, g.cuts.Name())
	return slices.ContainsFunc(info.Lost, func(lost btrlog.LostRange) bool { return lost.To == lsn-1 }), err
}
