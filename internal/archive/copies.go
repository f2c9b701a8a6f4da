package archive

import (
	"context"
	"errors"
	"iter"

	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// Copy is a record as one object has it.
type Copy struct {
	Record
	Object string // where it is, for messages
	Proven bool   // by the object alone, without the watermark
}

// errLeft means that the consumer has left its loop.
var errLeft = errors.New("archive: no more copies are wanted")

// Copies lists the archive anew, and yields every copy in [from, to] that some Read may return,
// object by object. Scan takes one copy of each record, and which one depends on where it begins.
//
// Gaps and damage are not errors: they yield nothing. A copy may come twice. Errors: ErrTooNew,
// ErrStaleHistory, ErrUnavailable, or a permanent store error.
func (r *Reader) Copies(ctx context.Context, from, to protocol.LSN, wm Watermark) iter.Seq2[Copy, error] {
	return func(yield func(Copy, error) bool) {
		c := copyWalk{wm: wm, yield: yield, gone: map[location]bool{}}
		err := wm.check()
		for next := from; err == nil && next <= to; {
			c.Reader = r.a.Reader(r.log)
			next, err = c.window(ctx, next, to)
		}
		if err != nil && !errors.Is(err, errLeft) {
			yield(Copy{}, err)
		}
	}
}

// copyWalk is the state of one call of Copies.
type copyWalk struct {
	*Reader
	wm    Watermark
	yield func(Copy, error) bool
	gone  map[location]bool
}

// moved reports whether err is the first sign that an object was deleted. A merge may have put its
// records into an object that only a new listing shows.
func (c *copyWalk) moved(o *object, err error) bool {
	if !errors.Is(err, objstore.ErrNotFound) || c.gone[o.location()] {
		return false
	}
	c.gone[o.location()] = true
	return true
}

// window yields the copies of one listing, and returns the LSN at which to list again.
func (c *copyWalk) window(ctx context.Context, from, to protocol.LSN) (protocol.LSN, error) {
	w, err := c.index.at(ctx, from)
	if err != nil {
		return 0, err
	}
	if w.broken != nil && !Lost(w.broken) {
		return 0, w.broken
	}
	to = min(to, w.upper)
	var pieces []piece
	for _, o := range w.objects[:w.above(to)] {
		proven, err := c.loadCLSN(ctx, o)
		switch p := (piece{o, max(from, o.key.First), min(to, max(proven, c.wm.end(o)))}); {
		case c.moved(o, err):
			return from, nil
		case err != nil && !Lost(err):
			return 0, err
		case err == nil && p.from <= p.to:
			pieces = append(pieces, p)
		}
	}
	s := newScan(ctx, c.Reader, from, to, c.wm)
	s.given = pieces
	s.ended = true
	defer s.stop()
	go s.plan()
	for j := range s.jobs {
		if err := c.job(ctx, j); c.moved(j.o, err) {
			return max(from, j.o.key.First), nil
		} else if err != nil && !Lost(err) {
			return 0, err
		}
		if j.buf != nil {
			s.free <- j.buf
		}
	}
	return to + 1, context.Cause(ctx)
}

func (c *copyWalk) job(ctx context.Context, j *job) error {
	<-j.done
	if j.err == nil {
		return c.unit(ctx, &j.unit, *j.buf)
	}
	if j.buf == nil || !Lost(j.err) {
		return j.err
	}
	// Read serves the intact groups of a damaged object.
	for u := j.unit; u.first <= j.last; u.first++ {
		u.last = u.first
		err := c.fetch(ctx, &u, j.buf)
		if err == nil {
			err = c.unit(ctx, &u, *j.buf)
		}
		if err != nil && !Lost(err) || errors.Is(err, objstore.ErrNotFound) {
			return err
		}
	}
	return nil
}

func (c *copyWalk) unit(ctx context.Context, u *unit, b []byte) error {
	defer timelimit.Pause(ctx)() // waiting for the consumer does not count
	proven, _ := u.o.provenEnd()
	name := c.a.nameOf(u.o)
	more := true
	err := u.records(b, func(rec Record) bool {
		if rec.LSN <= proven || rec.LSN >= c.wm.History.Floor() {
			more = c.yield(Copy{rec, name, rec.LSN <= proven}, nil)
		}
		return more
	})
	if !more {
		return errLeft
	}
	return err
}
