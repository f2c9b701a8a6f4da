package sqlitelog

import (
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
)

// Log is the log of a database, as far as it went when it was opened.
type Log struct {
	// Info is the log's metadata.
	Info btrlog.LogInfo
	// End is the last LSN that is known to be committed.
	End btrlog.LSN
	// Undecided, if not nil, says why later records may be committed too.
	Undecided error

	reader *btrlog.Reader
	// skipped are the lost ends. The writer after each began from the last state before it.
	skipped []btrlog.LostRange
}

// Open finds the end of a log. It fences nobody.
func Open(ctx context.Context, reader *btrlog.Reader) (*Log, error) {
	l := &Log{reader: reader}
	var err error
	l.End, err = reader.Tail(ctx)
	if e, ok := errors.AsType[*btrlog.Error](err); ok && errors.Is(err, btrlog.ErrUndecided) {
		l.End = e.From - 1
		l.Undecided = err
	} else if err != nil {
		return nil, err
	}
	l.Info = reader.Info()
	l.skipped = own.LostEnds(l.Info)
	return l, l.cutAtHoles(ctx)
}

// cutAtHoles lets a lost end begin at a hole before it, if the transactions between them need the
// hole.
func (l *Log) cutAtHoles(ctx context.Context) error {
	for _, hole := range slices.Backward(own.LostHoles(l.Info)) {
		end := &l.skipped[slices.IndexFunc(l.skipped, func(r btrlog.LostRange) bool { return r.To >= hole.To })]
		last, err := l.lastIn(ctx, max(hole.To+1, l.Info.TrimBefore), end.From-1)
		if err != nil {
			return err
		}
		if last.Base <= hole.To {
			end.From = hole.From
		}
	}
	return nil
}

// Gaps returns the ranges of LSNs that an operator has given up, or that depend on such a range.
func (l *Log) Gaps() []btrlog.LostRange { return l.skipped }

// At returns the last transaction that ends at an LSN or before it.
func (l *Log) At(ctx context.Context, lsn btrlog.LSN) (Commit, error) {
	return l.lastIn(ctx, l.Info.TrimBefore, min(lsn, l.End))
}

func (l *Log) lastIn(ctx context.Context, from, to btrlog.LSN) (Commit, error) {
	for to >= from {
		if gap, found := l.gapAt(to); found {
			to = gap.From - 1
			continue
		}
		record, err := l.reader.Read(ctx, to, nil)
		if err != nil {
			return Commit{}, err
		}
		c, _, err := parse(to, record)
		if err != nil || c.Last == to {
			return c, err
		}
		to = c.First - 1
	}
	return Commit{}, nil
}

// AtTime returns the last transaction that was made at a time or before it. One without a time
// counts as earlier than any other. The result doubted is the transaction after it, if that has a
// time from a wrong clock, and so may be earlier too.
func (l *Log) AtTime(ctx context.Context, t time.Time) (found, doubted Commit, err error) {
	found, next, err := l.split(ctx, func(c Commit) bool { return c.Time.After(t) })
	if err != nil || next.Last == 0 {
		return found, Commit{}, err
	}
	if wrong, err := l.hasWrongTime(ctx, next); err != nil || !wrong {
		return found, Commit{}, err
	}

	// The times are out of order, so only a look at each one finds the last.
	for c, err := range l.Commits(ctx, next.Last, l.End) {
		switch {
		case err != nil:
			return Commit{}, Commit{}, err
		case !c.Time.After(t):
			found = c
			next = Commit{}
		case next.Last == 0:
			next = c
		}
	}
	if wrong, err := l.hasWrongTime(ctx, next); err != nil || !wrong {
		return found, Commit{}, err
	}
	return found, next, nil
}

// hasWrongTime reports whether a transaction's time lies in the future, or did so for the next one.
// That one then has an earlier time, or in release 0.4.0 the very same.
func (l *Log) hasWrongTime(ctx context.Context, c Commit) (bool, error) {
	if c.Last == 0 || time.Until(c.Time) > time.Minute {
		return c.Last != 0, nil
	}
	for next, err := range l.Commits(ctx, c.Last+1, l.End) {
		return !next.Time.After(c.Time), err
	}
	return false, nil
}

// Oldest returns the first transaction whose state can be restored. If the log has a hole, it may
// return the first one behind that.
func (l *Log) Oldest(ctx context.Context) (Commit, error) {
	return l.first(ctx, l.Restores)
}

// OldestWithTime is like Oldest, for the transactions that have a time.
func (l *Log) OldestWithTime(ctx context.Context) (Commit, error) {
	return l.first(ctx, func(c Commit) bool { return l.Restores(c) && !c.Time.IsZero() })
}

func (l *Log) first(ctx context.Context, holds func(Commit) bool) (Commit, error) {
	_, first, err := l.split(ctx, holds)
	if first.Last != 0 {
		return first, nil // it does not matter whether its predecessor is missing
	}
	return Commit{}, err
}

// Restores reports whether a state needs no record that was trimmed, or lost in a hole.
func (l *Log) Restores(c Commit) bool {
	for _, lost := range l.Info.Lost {
		if _, isSkipped := l.gapAt(lost.From); !isSkipped && lost.To >= c.Base && lost.From <= c.Last {
			return false
		}
	}
	return c.Base >= l.Info.TrimBefore
}

func (l *Log) gapAt(lsn btrlog.LSN) (gap btrlog.LostRange, found bool) {
	for _, gap := range l.skipped {
		if gap.From <= lsn && lsn <= gap.To {
			return gap, true
		}
	}
	return btrlog.LostRange{}, false
}

// split returns the transactions on both sides of the place from which on a condition holds.
// Records that are missing count as before that place, so a hole hides only what precedes it.
func (l *Log) split(ctx context.Context, holds func(Commit) bool) (before, after Commit, err error) {
	var missing error // why the transaction before the place is not known
	for low, high := l.Info.TrimBefore, l.End; low <= high; {
		middle := low + (high-low)/2
		c, err := l.At(ctx, middle)
		switch {
		case err != nil && !errors.Is(err, btrlog.ErrDataLoss):
			return Commit{}, Commit{}, err
		case c.Last != 0 && holds(c):
			after = c
			high = c.Last - 1
		default:
			before = c
			missing = err
			low = middle + 1
		}
	}
	return before, after, missing
}

// Commits yields the whole transactions that end from one LSN to another.
func (l *Log) Commits(ctx context.Context, from, to btrlog.LSN) iter.Seq2[Commit, error] {
	return func(yield func(Commit, error) bool) {
		for record, err := range l.records(ctx, from, to) {
			var c Commit
			if err == nil {
				c, _, err = parse(record.LSN, record.Data)
			}
			if err != nil {
				yield(Commit{}, err)
				return
			}
			if c.Last == record.LSN && !yield(c, nil) {
				return
			}
		}
	}
}

// records yields those of a range that lie in no lost end.
func (l *Log) records(ctx context.Context, from, to btrlog.LSN) iter.Seq2[btrlog.Record, error] {
	return func(yield func(btrlog.Record, error) bool) {
		next := from
		for _, gap := range append(slices.Clone(l.skipped), btrlog.LostRange{From: to + 1, To: to}) {
			if end := min(gap.From-1, to); next <= end {
				for record, err := range l.reader.Scan(ctx, next, end) {
					if !yield(record, err) || err != nil {
						return
					}
				}
			}
			next = max(next, gap.To+1)
		}
	}
}
