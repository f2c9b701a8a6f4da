package read

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/protocol"
)

// sieve applies Reader.Admit to each record of one iteration. It remembers how far and how long a
// verdict holds, so most records cost neither a lock nor a look at the clock.
type sieve struct {
	reader *Reader
	op     string
	order  Order
	first  protocol.LSN // the lower bound that the caller has named, or zero
	begun  bool         // the caller has got a record

	seen    protocol.Time // see chunk
	intact  extent        // the records that need no further check
	changes uint32        // as Reader.changes was before that verdict
	timer   *time.Timer
	alarm   protocol.Time // when the timer ends the verdict
	expired atomic.Bool
}

// deliver yields a chunk's records up to the first that is gone, and reports whether the iteration
// goes on.
func (s *sieve) deliver(ctx context.Context, c chunk, yield func(Record, error) bool) (bool, error) {
	s.seen, s.intact = c.seen, extent{}
	for _, rec := range c.records {
		if !s.passes(rec.LSN) {
			if err := s.admit(ctx, rec.LSN); s.skips(err) {
				continue
			} else if err != nil {
				return false, err
			}
		}
		s.begun = true
		if !yield(rec, nil) {
			return false, nil
		}
	}
	return c.err == nil, c.err
}

func (s *sieve) stop() {
	if s.timer != nil {
		s.timer.Stop()
	}
}

func (s *sieve) passes(x protocol.LSN) bool {
	return s.intact.has(x) && !s.expired.Load() && s.changes == s.reader.changes()
}

// admit decides on a record that has not passed.
func (s *sieve) admit(ctx context.Context, x protocol.LSN) error {
	r := s.reader
	s.intact, s.changes = extent{}, r.changes()
	if err := s.judge(ctx, x, s.seen); err != nil {
		return err
	}
	if s.setAlarm(max(s.seen, r.knownAt()) + renewAfter) {
		s.intact = r.intactAround(x)
	}
	return nil
}

// judge is Reader.Admit with the error that suits the iteration's order.
func (s *sieve) judge(ctx context.Context, x protocol.LSN, seen protocol.Time) error {
	err := s.reader.Admit(ctx, s.op, x, seen)
	if gap, isGap := asGap(err); isGap && s.order == Backward {
		return s.reader.wholeGap(*gap, extent{max(s.first, 1), x})
	}
	return err
}

// skips reports whether the error is about a record before the start of an iteration that begins
// with the oldest one.
func (s *sieve) skips(err error) bool {
	return s.first == 0 && !s.begun && s.order == Forward && errors.Is(err, failure.ErrTrimmed)
}

// setAlarm makes the verdict expire no later than at the given time. It fails if that has passed.
func (s *sieve) setAlarm(at protocol.Time) bool {
	left := time.Duration(at - s.reader.client.Now())
	switch {
	case left <= 0:
		return false
	case s.timer == nil:
		s.timer, s.alarm = time.AfterFunc(left, func() { s.expired.Store(true) }), at
	case s.expired.Swap(false) || at < s.alarm:
		s.timer.Reset(left)
		s.alarm = at
	}
	return true
}

// intactAround returns the records on both sides of x, up to the nearest that are known to be gone.
func (r *Reader) intactAround(x protocol.LSN) extent {
	e := extent{r.client.TrimmedBefore(r.id), protocol.MaxLSN}
	if !r.anyLost.Load() {
		return e
	}
	for _, l := range r.View().Lost {
		if l.To >= x {
			e.to = l.From - 1
			break
		}
		e.from = max(e.from, l.To+1)
	}
	return e
}
