package read

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Seek implements btrlog.Reader.Seek.
func (r *Reader) Seek(ctx context.Context, pos protocol.Position, lag Lag) (protocol.LSN, error) {
	const op = "seek"
	if r.client.Closed() {
		return 0, failure.Closed(op, r.name)
	}
	ctx, done := r.client.CallContext(ctx)
	defer done()
	s, err := r.seek(ctx, op, pos)
	if err == nil && s.found == 0 && lag == RefuseLag { // the original may have reached the position
		err = r.checkCopy(ctx, op, nil)
	}
	switch {
	case err != nil:
	case s.below.LSN+1 < s.oldest:
		err = &failure.Error{Kind: failure.ErrTrimmed, Op: op, Log: r.name, From: 1, To: s.oldest - 1,
			Err: fmt.Errorf("the log no longer reaches back to position %d", pos)}
	case s.gap != nil:
		err = s.gap
	case s.found == 0:
		err = &failure.Error{Kind: failure.ErrNotFound, Op: op, Log: r.name, Retryable: true,
			Err: fmt.Errorf("no record has reached position %d; the log is at %d", pos, s.below.Position)}
	default:
		return s.found, nil
	}
	return 0, r.client.Finish(op, r.name, err)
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
		return nil, failure.Invalid(op, r.name, "the log was created without positions")
	}
	for {
		if err := r.reload(ctx); err != nil {
			return nil, err
		}
		s := r.newSearch(op, func(p protocol.Position) bool { return p >= pos })
		if s.found != 0 {
			return s, nil // the record is trimmed
		}
		if err := s.run(ctx, pos); !errors.Is(err, failure.ErrTrimmed) {
			return s, err
		}
	}
}

// run searches the archive's indexes, and then the records below one node's watermark. It asks for
// the tail last, because finding the tail needs a quorum and may have to wait for the next open.
func (s *search) run(ctx context.Context, pos protocol.Position) error {
	r, v := s.reader, s.reader.View()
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
	if len(v.Ensemble) > 0 && !r.archiveOnly {
		q := r.inquire(ctx, v.Ensemble, protocol.Read{Log: r.id}, conn.AskTimeout)
		q.hedge(1, func(*protocol.ReadReply) bool { return true }, func() bool { return true })
		q.close()
	}
	if err := s.bisect(ctx, r.Committed()); err != nil || s.found != 0 {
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
	last = s.reader.View().Lost.Surviving(last)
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
		if l, lost := r.LostAt(x); lost {
			x = l.To + 1
			continue
		}
		rec, err := r.readCommitted(ctx, s.op, x, last)
		if err == nil {
			return protocol.Mark{LSN: x, Position: rec.Position}, gap, nil
		}
		var e *failure.Error
		if !errors.As(err, &e) || e.Kind != failure.ErrDataLoss {
			return m, nil, err
		}
		if _, declared := r.LostAt(x); !declared && gap == nil {
			gap = err
		}
		x = max(x, e.To) + 1
	}
	return m, gap, nil
}

// MarkAt returns the position that the log had reached at the committed LSN x. If the record there
// is missing and skipGap is set, markAt returns the mark of the last readable record. If x is
// trimmed, it returns the mark that the trim has saved.
func (r *Reader) MarkAt(ctx context.Context, op string, x protocol.LSN, skipGap bool) (protocol.Mark, error) {
	for {
		s := r.newSearch(op, func(protocol.Position) bool { return false })
		err := s.bisect(ctx, x)
		switch {
		case errors.Is(err, failure.ErrTrimmed):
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

// FirstCopy asks all nodes for the committed record x, and returns the position in the first valid
// copy. An ordinary read waits for one node first. That would delay a takeover if the node has
// failed together with the previous writer.
func (r *Reader) FirstCopy(ctx context.Context, x protocol.LSN) (protocol.Position, bool) {
	v := r.View()
	if _, lost := r.LostAt(x); lost || x < v.TrimBefore {
		return 0, false
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	arrived := make(chan *protocol.ReadReply, len(v.Ensemble))
	ask := protocol.Read{Log: r.id, From: x, To: x, MaxBytes: chunkBytes, Raw: true}
	for i := range v.Ensemble {
		if !r.client.Transport.Go(func() { arrived <- r.ask(ctx, v.Ensemble, i, ask, conn.AskTimeout) }) {
			return 0, false
		}
	}
	replies := make([]*protocol.ReadReply, len(v.Ensemble))
	for range v.Ensemble {
		reply := <-arrived
		if reply == nil {
			continue
		}
		i := v.Ensemble.Index(reply.Incarnation)
		replies[i] = reply
		r.SetPreferred(i)
		r.mu.Lock()
		copies := r.merge.RawRun(x, x, replies, nil)
		r.mu.Unlock()
		if len(copies) > 0 {
			pos, _ := protocol.SplitPosition(copies[0].Data)
			return pos, true
		}
		if reply.ArchivedThrough >= x {
			break
		}
	}
	return 0, false
}

// record converts a stored payload to a Record without an epoch.
func (r *Reader) record(x protocol.LSN, payload []byte) Record {
	payload = slices.Clip(payload) // the next record may lie behind it, and the caller may append
	if !r.positions {
		return Record{LSN: x, Data: payload}
	}
	pos, data := protocol.SplitPosition(payload)
	return Record{LSN: x, Position: pos, Data: data}
}
