package read

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/protocol"
)

const copiesOp = "read copies"

// errLeft means that the consumer has left its loop.
var errLeft = errors.New("no more copies are wanted")

// Copies implements btrlog.Reader.Copies.
func (r *Reader) Copies(ctx context.Context, from, to protocol.LSN, yield func(Record, string, error) bool) {
	if from == 0 || to > protocol.MaxLSN {
		yield(Record{}, "", failure.Invalid(copiesOp, r.name, "the LSNs %d to %d are out of range", from, to))
		return
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(r.client.Ctx, func() { cancel(failure.ErrClosed) })()
	c := copies{reader: r, yield: yield}
	if err := c.run(ctx, extent{from, to}); err != nil && !errors.Is(err, errLeft) {
		yield(Record{}, "", r.client.Finish(copiesOp, r.name, err))
	}
}

// extent is an inclusive range.
type extent struct{ from, to protocol.LSN }

// without returns the parts of e that none of the runs within it covers.
func (e extent) without(runs []extent) (gaps []extent) {
	slices.SortFunc(runs, func(a, b extent) int { return cmp.Compare(a.from, b.from) })
	for _, run := range append(runs, extent{e.to + 1, e.to}) {
		if run.from > e.from {
			gaps = append(gaps, extent{e.from, run.from - 1})
		}
		e.from = max(e.from, run.to+1)
	}
	return gaps
}

// copies is the state of one call of Copies.
type copies struct {
	reader   *Reader
	yield    func(Record, string, error) bool
	archived protocol.LSN // as the nodes said before the first listing
	settled  time.Time    // from when on a listing must show that
}

func (c *copies) reload(ctx context.Context) error {
	ctx, done := c.reader.client.CallContext(ctx)
	defer done()
	return c.reader.reload(ctx)
}

func (c *copies) run(ctx context.Context, e extent) error {
	r := c.reader
	if err := c.reload(ctx); err != nil || e.from > e.to {
		return err
	}
	if !r.archiveOnly && len(r.View().Ensemble) > 0 {
		c.archived = r.AskArchived(ctx)
		c.settled = time.Now().Add(r.client.ListingLag())
	}
	if err := c.cover(ctx, e); err != nil || r.archiveOnly {
		return err
	}
	// Metadata that was rolled back can hide an intact archive from readers.
	for _, err := range r.ScanStored(ctx, e.to, e.to, AcceptLag) {
		if end := new(failure.Error); errors.As(err, &end) && errors.Is(err, failure.ErrNotFound) {
			end.From = min(max(e.from, r.Committed()+1), e.to)
			return end
		}
	}
	return nil
}

// cover yields the archive's copies of e, and then accounts for each gap between them.
func (c *copies) cover(ctx context.Context, e extent) error {
	r := c.reader
	final := !time.Now().Before(c.settled)
	runs, err := c.cold(ctx, e)
	if err == nil {
		err = c.reload(ctx) // a trim may explain a gap
	}
	for _, gap := range e.without(runs) {
		for err == nil && gap.from <= gap.to {
			part := gap
			switch lost, isLost := r.LostAt(gap.from); {
			case gap.from < r.View().TrimBefore:
				part.to = min(gap.to, r.View().TrimBefore-1)
				err = c.scan(ctx, part)
			case isLost:
				part.to = min(gap.to, lost.To)
				err = c.scan(ctx, part)
			case gap.from > c.archived:
				err = c.scan(ctx, part)
			case !final:
				if retry.Sleep(ctx, min(maxListingPause, time.Until(c.settled))) != nil {
					err = ctx.Err()
				} else {
					err = c.cover(ctx, part)
				}
			default:
				part.to = r.IntactThrough(gap.from, min(gap.to, c.archived))
				err = c.send(Record{}, "", &failure.Error{Kind: failure.ErrDataLoss, Op: copiesOp, Log: r.name,
					From: part.from, To: part.to,
					Err: errors.New("the log's nodes have archived it, but no readable object has it")})
			}
			gap.from = part.to + 1
		}
	}
	return err
}

func (c *copies) send(rec Record, object string, err error) error {
	if !c.yield(rec, object, err) {
		return errLeft
	}
	return nil
}

// cold yields the archive's copies, and returns the ranges that they cover.
func (c *copies) cold(ctx context.Context, e extent) (runs []extent, _ error) {
	r := c.reader
	if _, has := ctx.Deadline(); !has {
		var stop func()
		ctx, stop = timelimit.WithoutProgress(ctx, r.client.Config.Timeout, "the archive brought nothing new")
		defer stop()
	}
	// The history was read after the commits, so it shows which copies are void.
	v := r.View()
	wm := archive.Watermark{}
	if len(v.History) > 0 {
		wm = archive.Watermark{LSN: e.to, Epoch: v.History.Last().Epoch, History: v.History}
	}
	s := sieve{reader: r, op: copiesOp}
	defer s.stop()
	for found, err := range r.cold.Copies(ctx, max(e.from, v.TrimBefore), e.to, wm) {
		if err != nil {
			return nil, timelimit.Why(ctx, err)
		}
		if !s.passes(found.LSN) {
			if _, lost := r.LostAt(found.LSN); lost || found.LSN < r.View().TrimBefore {
				continue
			}
			err = s.admit(ctx, found.LSN)
		}
		switch _, isGap := asGap(err); {
		case isGap:
			continue
		case err != nil:
			return nil, err
		case r.archiveOnly && !found.Proven: // only other readers get it
		case len(runs) > 0 && runs[len(runs)-1].to+1 == found.LSN:
			runs[len(runs)-1].to++
		default:
			runs = append(runs, extent{found.LSN, found.LSN})
		}
		if err := c.send(r.record(found.LSN, found.Data), found.Object, nil); err != nil {
			return nil, err
		}
	}
	return runs, nil
}

// scan yields what an ordinary reader gets of e, and goes on behind missing records.
func (c *copies) scan(ctx context.Context, e extent) error {
	for e.from <= e.to {
		for rec, err := range c.reader.ScanStored(ctx, e.from, e.to, AcceptLag) {
			var gap *failure.Error
			switch {
			case err == nil:
				e.from++
			case errors.As(err, &gap) && (errors.Is(err, failure.ErrTrimmed) || errors.Is(err, failure.ErrDataLoss)):
				gap.From, gap.To = e.from, min(max(gap.To, e.from), e.to)
				e.from = gap.To + 1
			default:
				return err
			}
			if err := c.send(rec, "", err); err != nil {
				return err
			}
		}
	}
	return nil
}
