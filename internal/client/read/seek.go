package btrlog

import (
	"context"
	"errors"
	"fmt"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Seek returns the LSN of the first committed record whose position is at least pos. The search
// covers every record whose Sync returned before the call, and ignores the ranges in
// [LogInfo.Lost]. Seek does not change the reader: pass the result to [Reader.Scan] or
// [Reader.Follow]. If ctx has no deadline, Seek waits at most [Config.Timeout]. The errors are:
//
//   - [ErrNotFound]: no such record is committed yet, or the log was deleted. Error.Retryable is
//     set only in the first case.
//   - [ErrTrimmed]: the requested record is trimmed. However, if the last trimmed record was
//     unreadable at the time of the trim, the error means only that the requested record may have
//     been trimmed.
//   - [ErrDataLoss]: the record may be in a range that is missing but was not declared lost.
//   - [ErrInvalid]: the log was created without positions.
//   - [ErrUnavailable], [ErrOverloaded] or [ErrClosed].
func (r *Reader) Seek(ctx context.Context, pos Position) (LSN, error) {
	const op = "seek"
	if r.client.closed() {
		return 0, closedError(op, r.name)
	}
	ctx, done := r.client.callContext(ctx)
	defer done()
	s, err := r.seek(ctx, op, protocol.Position(pos))
	switch {
	case err != nil:
	case s.below.LSN+1 < s.oldest:
		err = &Error{Kind: ErrTrimmed, Op: op, Log: r.name, From: 1, To: LSN(s.oldest - 1),
			Err: fmt.Errorf("the log no longer reaches back to position %d", pos)}
	case s.gap != nil:
		err = s.gap
	case s.found == 0:
		err = &Error{Kind: ErrNotFound, Op: op, Log: r.name, Retryable: true,
			Err: fmt.Errorf("no record has reached position %d; the log is at %d", pos, s.below.Position)}
	default:
		return LSN(s.found), nil
	}
	return 0, r.client.finish(op, r.name, err)
}

// search finds the place in a log where the positions reach a target.
type search struct {
	reader  *Reader
	op      string
	reached func(protocol.Position) bool
	oldest  protocol.LSN  // the trim point
	below   protocol.Mark // the last record known to be below the target; it may be trimmed
	found   protocol.LSN  // the first record known to reach the target, or 0
	gap     error         // an undeclared loss between below and found
	buf     []byte
}

func (r *Reader) newSearch(op string, reached func(protocol.Position) bool) *search {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := &search{reader: r, op: op, reached: reached, oldest: r.merge.View().TrimBefore}
	if reached(r.trimMark.Position) {
		s.found = r.trimMark.LSN
	} else {
		s.below = r.trimMark
	}
	return s
}

// seek searches the whole log for pos. It starts again if a concurrent trim removes the records
// that it is searching.
func (r *Reader) seek(ctx context.Context, op string, pos protocol.Position) (*search, error) {
	if !r.positions {
		return nil, invalid(op, r.name, "the log was created without positions")
	}
	for {
		if err := r.reload(ctx); err != nil {
			return nil, err
		}
		s := r.newSearch(op, func(p protocol.Position) bool { return p >= pos })
		if s.found != 0 {
			return s, nil // the record is trimmed
		}
		if err := s.run(ctx, pos); !errors.Is(err, ErrTrimmed) {
			return s, err
		}
	}
}

// run searches the archive's indexes, and then the records below one node's watermark. It asks for
// the tail last, because finding the tail needs a quorum and may have to wait for the next open.
func (s *search) run(ctx context.Context, pos protocol.Position) error {
	r, v := s.reader, s.reader.view()
	b, err := r.cold.Seek(ctx, pos, s.oldest, v.Lost)
	if err != nil {
		return err
	}
	if b.Below.LSN > s.below.LSN {
		s.below = b.Below
	}
	if s.found = b.Found; s.found != 0 {
		return s.bisect(ctx, s.found-1) // reads nothing if the bounds are exact
	}
	for range v.Ensemble {
		i := r.preferred(len(v.Ensemble))
		if r.archiveOnly || r.ask(ctx, v.Ensemble, i, protocol.Read{Log: r.id}, preferTimeout) != nil {
			break
		}
		r.setPreferred(i + 1)
	}
	if err := s.bisect(ctx, protocol.LSN(r.Committed())); err != nil || s.found != 0 {
		return err
	}
	tail, err := r.tail(ctx, s.op)
	if err != nil {
		return err
	}
	return s.bisect(ctx, tail)
}

// bisect narrows the search among the records up to the LSN "last", which must be committed. It
// tries the last record first, because that often ends the search.
func (s *search) bisect(ctx context.Context, last protocol.LSN) error {
	s.gap = nil
	last = s.reader.view().Lost.Surviving(last)
	lo, hi := max(s.oldest, s.below.LSN+1), last+1
	for mid := last; lo < hi; mid = lo + (hi-lo)/2 {
		m, gap, err := s.probe(ctx, mid, hi-1)
		switch {
		case err != nil:
			return err
		case m.LSN == 0:
			if hi = mid; gap != nil {
				s.gap = gap
			}
		case s.reached(m.Position):
			hi, s.found, s.gap = mid, m.LSN, gap
		default:
			lo, s.below = m.LSN+1, m
		}
	}
	return nil
}

// probe returns the first readable record in [x, last], or the zero Mark. The gap result describes
// the first range that probe skipped because it is missing but was not declared lost.
func (s *search) probe(ctx context.Context, x, last protocol.LSN) (m protocol.Mark, gap, err error) {
	r := s.reader
	for x <= last {
		if l, lost := r.lostAt(x); lost {
			x = l.To + 1
			continue
		}
		rec, err := r.readCommitted(ctx, s.op, x, last, s.buf[:0])
		if err == nil {
			s.buf = rec.Data
			return protocol.Mark{LSN: x, Position: protocol.Position(rec.Position)}, gap, nil
		}
		var e *Error
		if !errors.As(err, &e) || e.Kind != ErrDataLoss {
			return m, nil, err
		}
		if _, declared := r.lostAt(x); !declared && gap == nil {
			gap = err
		}
		x = max(x, protocol.LSN(e.To)) + 1
	}
	return m, gap, nil
}

// markAt returns the position that the log had reached at the committed LSN x. If the record there
// is missing and skipGap is set, markAt returns the mark of the last readable record. If x is
// trimmed, it returns the mark that the trim has saved.
func (r *Reader) markAt(ctx context.Context, op string, x protocol.LSN, skipGap bool) (protocol.Mark, error) {
	for {
		s := r.newSearch(op, func(protocol.Position) bool { return false })
		err := s.bisect(ctx, x)
		switch {
		case errors.Is(err, ErrTrimmed):
			if err = r.reload(ctx); err == nil {
				continue
			}
		case err != nil:
		case s.gap == nil && s.below.LSN+1 >= s.oldest:
			s.below.LSN = max(s.below.LSN, x) // only lost ranges lie in between
		case !skipGap:
			err = s.gap
		}
		return s.below, err
	}
}
