package archive

import (
	"context"
	"fmt"
	"iter"
	"sort"
	"sync"

	"github.com/btrlog/btrlog/internal/protocol"
)

// unit is one ranged read. It covers the groups [first, last] of an object and yields the records
// within its piece.
type unit struct {
	piece
	tail        *tail
	whole       []byte // the entire object, if the footer read covered it
	first, last int
}

// groupOf returns the group that contains the record that lies delta LSNs after the object's first
// LSN.
func (t *tail) groupOf(delta protocol.LSN) int {
	return sort.Search(len(t.groups), func(i int) bool { return protocol.LSN(t.groups[i].delta) > delta }) - 1
}

// fetch reads the bytes of a unit into buf.
func (r *Reader) fetch(ctx context.Context, u *unit, buf *[]byte) error {
	from, end := uint64(u.tail.groups[u.first].stored), u.tail.storedEnd(u.last)
	into := buf
	if u.tail.compression != NoCompression {
		into = getBuffer()
		defer buffers.Put(into)
	}
	if u.whole != nil {
		*into = append((*into)[:0], u.whole[headBytes+from:headBytes+end]...)
	} else {
		b, err := r.a.rangeOf(ctx, u.o, int64(headBytes+from), int64(end-from), *into)
		if err != nil {
			return err
		}
		*into = b
	}
	if into != buf {
		b, err := u.tail.plain((*buf)[:0], u.first, u.last, *into)
		*buf = b
		if err != nil {
			return fmt.Errorf("archive: %q: %w", r.a.nameOf(u.o), err)
		}
	}
	b := *buf
	for i := u.first; i <= u.last; i++ {
		if _, err := u.tail.checkGroup(i, u.o.key, u.bytes(b, i), nil); err != nil {
			return fmt.Errorf("archive: %q: %w", r.a.nameOf(u.o), err)
		}
	}
	return nil
}

// bytes returns group i from b, the unit's uncompressed bytes.
func (u *unit) bytes(b []byte, i int) []byte {
	from := uint64(u.tail.groups[u.first].offset)
	end, _ := u.tail.groupEnd(i, uint64(u.o.key.Last-u.o.key.First)+1)
	return b[uint64(u.tail.groups[i].offset)-from : end-from]
}

// records visits the wanted records of a unit that fetch verified.
func (u *unit) records(b []byte, visit func(Record) bool) error {
	for i := u.first; i <= u.last; i++ {
		rest := u.bytes(b, i)
		lsn := u.o.key.First + protocol.LSN(u.tail.groups[i].delta)
		for len(rest) > 0 && lsn <= u.to {
			data, more, next, err := protocol.NextRecord(rest)
			if err != nil {
				return err
			}
			if lsn >= u.from && !visit(Record{LSN: lsn, Label: u.o.key.Label, More: more, Data: data}) {
				return nil
			}
			rest = next
			lsn++
		}
	}
	return nil
}

// buffers pools the buffers for single reads.
var buffers = sync.Pool{New: func() any { return new([]byte) }}

func getBuffer() *[]byte { return buffers.Get().(*[]byte) }

// Scan yields the records in [from, to] in order, each LSN once. Record.Data is valid until the
// next iteration. Scan also finds records that are archived while it runs.
//
// Scan reads ahead with up to Options.Parallel ranged reads. Neighbouring members of a pack share
// one read. If the caller stops early or ctx ends, Scan cancels the reads in flight and waits for
// them.
//
// The rules and errors are the same as for Read. Scan yields all records before the first error,
// and then stops. At a gap, the error is a *NotFoundError with the missing LSN, so the caller can
// continue from another source.
func (r *Reader) Scan(ctx context.Context, from, to protocol.LSN, wm Watermark) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		if from > to {
			return
		}
		if err := wm.check(); err != nil {
			yield(Record{}, err)
			return
		}
		s := newScan(ctx, r, from, to, wm)
		defer s.stop()
		go s.plan()
		next := from
		for next <= to {
			j, ok := <-s.jobs
			if !ok {
				// A scan ends before its last LSN only if it was cancelled. Report an error, so
				// that the caller does not think the scan is complete.
				yield(Record{}, fmt.Errorf("archive: log %v: scan ended before LSN %d: %w",
					r.log, next, context.Cause(s.ctx)))
				return
			}
			<-j.done
			stopped, err := false, j.err
			if err == nil {
				err = j.unit.records(*j.buf, func(rec Record) bool {
					next = rec.LSN + 1
					stopped = !yield(rec, nil)
					return !stopped
				})
			}
			if j.buf != nil {
				s.free <- j.buf
			}
			if err != nil && unreadable(err) && j.from != 0 {
				// Another object may have an intact copy. Reading group by group is slow, but
				// rarely needed.
				next, stopped, err = s.fallback(j.from, j.to, yield)
			}
			if stopped {
				return
			}
			if err != nil {
				yield(Record{}, err)
				return
			}
		}
	}
}

// scan is the state of one Scan. The plan goroutine produces jobs in LSN order. Its lead over the
// consumer is limited by the free buffers and by footersAhead.
type scan struct {
	r      *Reader
	wm     Watermark
	ctx    context.Context
	cancel context.CancelFunc
	jobs   chan *job
	free   chan *[]byte // the buffers that are not in use: their number bounds memory
	wait   sync.WaitGroup

	// Only the plan goroutine uses these fields.
	to      protocol.LSN
	next    protocol.LSN // the next LSN to locate
	ended   bool         // nothing is left to locate
	located *ahead       // a located piece that did not fit into the previous span
	given   []piece      // pieces that Copies has chosen
	begun   int          // number of jobs started
}

// job is one unit in flight. Its fields are valid once done is closed. A job without a buffer only
// carries an error.
type job struct {
	unit
	buf  *[]byte
	err  error
	done chan struct{}
}

// ahead is a piece whose footer is being read.
type ahead struct {
	piece
	tail  *tail
	whole []byte
	err   error
	done  <-chan struct{} // closed when the footer has been read
}

const (
	// footersAhead limits the requests for footers that are made ahead. Reading the footer of a
	// small object fetches the whole object, so this limit sets the parallelism for small objects.
	// For large objects, the total buffer size limits the read-ahead first. If the consumer stops
	// early, only a few indexes have then been read in vain.
	footersAhead = 32
	// spanBytes limits the members of a span, and each combined read of them.
	spanBytes = 512 << 10
)

func newScan(ctx context.Context, r *Reader, from, to protocol.LSN, wm Watermark) *scan {
	s := &scan{
		r:    r,
		wm:   wm,
		next: from,
		to:   to,
		jobs: make(chan *job, r.a.options.Parallel),
		free: make(chan *[]byte, r.a.options.Parallel),
	}
	s.ctx, s.cancel = context.WithCancel(ctx)
	for range r.a.options.Parallel {
		s.free <- new([]byte)
	}
	s.wait.Add(1)
	return s
}

func (s *scan) stop() {
	s.cancel()
	s.wait.Wait()
}

// plan splits the range into pieces, prefetches their footers, and turns the pieces into jobs in
// order.
func (s *scan) plan() {
	defer s.wait.Done()
	defer close(s.jobs)
	var queue []*span
	var bytes int64 // of the objects in the queue
	var reads int   // that the queue needs
	most := int64(s.r.a.options.Parallel) * int64(s.r.a.options.ReadBytes)
	for {
		for len(queue) == 0 || reads < footersAhead && bytes < most {
			x := s.span()
			if x == nil {
				break
			}
			queue = append(queue, x)
			bytes += x.bytes()
			reads += len(x.reads)
			s.begin(x)
		}
		if len(queue) == 0 {
			return
		}
		x := queue[0]
		queue = queue[1:]
		bytes -= x.bytes()
		reads -= len(x.reads)
		for _, h := range x.pieces {
			<-h.done
			if !s.cut(h) {
				return
			}
		}
	}
}

func (x *span) bytes() (n int64) {
	for _, h := range x.pieces {
		if h.o != nil {
			n += h.o.size
		}
	}
	return n
}

// locate returns the next piece, or nil at the end.
func (s *scan) locate() *ahead {
	if h := s.located; h != nil {
		s.located = nil
		return h
	}
	if len(s.given) > 0 {
		h := &ahead{piece: s.given[0]}
		s.given = s.given[1:]
		return h
	}
	if s.ended {
		return nil
	}
	p, err := s.r.locate(s.ctx, s.next, s.to, s.wm, new(attempt))
	if err == nil {
		s.next = p.to + 1
	}
	s.ended = err != nil || s.next > s.to
	return &ahead{piece: p, err: err}
}

// cut splits a piece into jobs. It reports whether the scan should continue.
func (s *scan) cut(h *ahead) bool {
	if h.err != nil {
		j := &job{unit: unit{piece: h.piece}, err: h.err, done: make(chan struct{})}
		close(j.done)
		return s.send(j)
	}
	count := uint64(h.o.key.Last-h.o.key.First) + 1
	last := h.tail.groupOf(h.to - h.o.key.First)
	for i := h.tail.groupOf(h.from - h.o.key.First); i <= last; {
		j := &job{
			unit: unit{piece: h.piece, tail: h.tail, whole: h.whole, first: i, last: i},
			done: make(chan struct{}),
		}
		start, size := uint64(h.tail.groups[i].offset), s.readBytes()
		for j.last < last {
			if end, _ := h.tail.groupEnd(j.last+1, count); end-start > size {
				break
			}
			j.last++
		}
		_, records := h.tail.groupEnd(j.last, count)
		j.from = max(h.from, h.o.key.First+protocol.LSN(h.tail.groups[i].delta))
		j.to = min(h.to, h.o.key.First+protocol.LSN(records)-1)
		i = j.last + 1
		select {
		case j.buf = <-s.free:
		case <-s.ctx.Done():
			return false
		}
		s.wait.Add(1)
		go func() {
			defer s.wait.Done()
			defer close(j.done)
			j.err = s.r.fetch(s.ctx, &j.unit, j.buf)
		}()
		if !s.send(j) {
			return false
		}
	}
	return true
}

// readBytes returns the size of the next read. The first reads grow in size so that they finish at
// different times. Equal reads would finish together and leave the network idle until the next
// reads start.
func (s *scan) readBytes() uint64 {
	s.begun++
	return uint64(s.r.a.options.ReadBytes) * uint64(min(s.begun,
		s.r.a.options.Parallel)) / uint64(s.r.a.options.Parallel)
}

func (s *scan) send(j *job) bool {
	select {
	case s.jobs <- j:
		return true
	case <-s.ctx.Done():
		return false
	}
}

// fallback reads [from, to] group by group, using other copies in place of unreadable objects.
func (s *scan) fallback(
	from, to protocol.LSN, yield func(Record, error) bool,
) (next protocol.LSN, stopped bool, err error) {
	buf := getBuffer()
	defer buffers.Put(buf)
	for next = from; next <= to; {
		group, err := s.r.group(s.ctx, next, to, s.wm, buf)
		if err != nil {
			return next, false, err
		}
		for _, rec := range group[next-group[0].LSN:] {
			if !yield(rec, nil) {
				return next, true, nil
			}
			next++
		}
	}
	return next, false, nil
}
