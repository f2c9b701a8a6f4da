package archive

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// Watermark is evidence from outside the archive that records are committed. It states that a node
// or writer at Epoch knew all records through LSN to be committed. The zero Watermark proves
// nothing.
//
// History determines which copies the watermark applies to (P8). It comes from the log's metadata
// and must extend at least to Epoch. A reader that sees a newer epoch must therefore reload the
// metadata first. A watermark proves nothing below the history's floor, because the history entry
// that voids a copy may have been dropped.
type Watermark struct {
	LSN     protocol.LSN
	Epoch   protocol.Epoch
	History protocol.History // the archive neither modifies nor retains it
}

func (w Watermark) check() error {
	if w.LSN == 0 {
		return nil
	}
	if err := w.History.Validate(); err != nil {
		return fmt.Errorf("archive: %w", err)
	}
	if last := w.History.Last().Epoch; last < w.Epoch || w.Epoch == 0 {
		return fmt.Errorf("%w: the history ends at epoch %d, the watermark %d is of epoch %d",
			ErrStaleHistory, last, w.LSN, w.Epoch)
	}
	return nil
}

// NotFoundError reports that the archive cannot serve an LSN. This does not prove data loss. The
// caller must determine whether the record is still on the nodes, trimmed, uncommitted, or lost.
type NotFoundError struct {
	Log protocol.LogID
	LSN protocol.LSN
	// Next is the next higher LSN that the archive can serve, or 0 if there is none.
	Next protocol.LSN
	// Cause, if not nil, describes unreadable objects that may contain the LSN.
	Cause error
}

func (e *NotFoundError) Unwrap() error { return e.Cause }

func (e *NotFoundError) Error() string {
	if e.Cause != nil {
		return fmt.Sprintf("archive: log %v: LSN %d cannot be read: %v", e.Log, e.LSN, e.Cause)
	}
	return fmt.Sprintf("archive: log %v: LSN %d is not in the archive (next archived LSN: %d)", e.Log, e.LSN, e.Next)
}

// Reader reads one log from the archive. It is safe for concurrent use. It caches an index of at
// most Options.MaxObjects objects and a few footers. Each running Scan has its own memory limit.
type Reader struct {
	a       *Archive
	log     protocol.LogID
	index   index
	footers footers
	gapless atomic.Uint64 // the highest result of Gapless
}

// Reader returns a Reader for a log. The Reader makes no requests until the first read.
func (a *Archive) Reader(log protocol.LogID) *Reader {
	return &Reader{
		a:       a,
		log:     log,
		index:   index{a: a, log: log, turn: make(chan struct{}, 1)},
		footers: footers{tails: make(map[location]*tail)},
	}
}

// Refresh adds newly archived objects to the index. Reads refresh automatically after a miss, but a
// caller that expects new objects can refresh in advance.
func (r *Reader) Refresh(ctx context.Context) error {
	w := r.index.current.Load()
	if w == nil {
		return nil // the first read lists
	}
	_, err := r.index.refresh(ctx, w, max(w.from, min(w.settled+1, w.upper)), false)
	return err
}

// Read returns the record at lsn. It appends the payload to dst, and Record.Data refers to the
// appended part. The caller owns both slices.
//
// Read trusts an object up to the object's own cLSN. Read returns a record above that cLSN only if
// the watermark wm covers the record and the copy is not void (A3, P8). If several copies qualify,
// the one with the highest label wins. If an object is damaged or missing, Read tries other objects
// that contain the LSN. If the LSN is not in the index, Read refreshes the index once.
//
// Errors: *NotFoundError, ErrDamaged (no copy is readable; the error lists the keys), ErrTooNew,
// ErrStaleHistory, ErrUnavailable, or a permanent store error.
func (r *Reader) Read(ctx context.Context, lsn protocol.LSN, wm Watermark, dst []byte) (Record, error) {
	var got Record
	err := r.ReadGroup(ctx, lsn, wm, func(group []Record) {
		got = group[lsn-group[0].LSN]
		got.Data = append(dst, got.Data...)[len(dst):]
	})
	return got, err
}

// ReadGroup is like Read, but passes to use the neighbours that the same request has brought, as
// far as they may be served too. The records are consecutive, and valid only during that call.
func (r *Reader) ReadGroup(ctx context.Context, lsn protocol.LSN, wm Watermark, use func([]Record)) error {
	if err := wm.check(); err != nil {
		return err
	}
	buf := getBuffer()
	defer buffers.Put(buf)
	group, err := r.group(ctx, lsn, protocol.MaxLSN, wm, buf)
	if err == nil {
		use(group)
	}
	return err
}

// piece is a run [from, to] of LSNs that one object may serve.
type piece struct {
	o        *object
	from, to protocol.LSN
}

// attempt tracks the objects that failed during one read, so that the read can skip and report
// them. It is keyed by location, because a refresh may replace the *object values.
type attempt struct {
	failed map[location]error
}

func (t *attempt) fail(o *object, err error) {
	if t.failed == nil {
		t.failed = make(map[location]error)
	}
	t.failed[o.location()] = err
	if errors.Is(err, objstore.ErrNotFound) {
		o.gone.Store(true)
	}
}

func (t *attempt) err() error {
	var all []error
	u := &UnreadableError{}
	for p, err := range t.failed {
		all = append(all, err)
		if u.Next == 0 || p.key.Last+1 < u.Next {
			u.Next = p.key.Last + 1
		}
	}
	if len(all) == 0 {
		return nil
	}
	u.Err = errors.Join(all...)
	return u
}

// UnreadableError reports that every object containing an LSN is unreadable. It wraps ErrDamaged or
// ErrTooNew and lists the keys.
type UnreadableError struct {
	// Next is the lowest LSN that directly follows one of the unreadable objects. Reading may be
	// able to resume there.
	Next protocol.LSN
	Err  error
}

func (e *UnreadableError) Error() string { return e.Err.Error() }

// Unwrap returns the joined errors of all the objects.
func (e *UnreadableError) Unwrap() error { return e.Err }

// unreadable reports whether err affects only one object, so that another copy is worth trying.
func unreadable(err error) bool { return errors.Is(err, ErrDamaged) || errors.Is(err, ErrTooNew) }

// locate returns a piece that starts at lsn and ends no later than the LSN "to".
func (r *Reader) locate(ctx context.Context, lsn, to protocol.LSN, wm Watermark, t *attempt) (piece, error) {
	if lsn == 0 || lsn > protocol.MaxLSN {
		return piece{}, fmt.Errorf("archive: log %v: LSN %d is out of range", r.log, lsn)
	}
	w, err := r.index.at(ctx, lsn)
	if err != nil {
		return piece{}, err
	}
	for fresh := false; ; fresh = true {
		p, err := r.choose(ctx, w, lsn, to, wm, t)
		if err != nil || p.o != nil {
			return p, err
		}
		if fresh {
			break
		}
		if w, err = r.index.refresh(ctx, w, lsn, len(t.failed) > 0); err != nil {
			return piece{}, err
		}
		if !w.covers(lsn) {
			return piece{}, fmt.Errorf("archive: log %v: the index was moved away from LSN %d: too many objects",
				r.log, lsn)
		}
	}
	if err := t.err(); err != nil {
		return piece{}, fmt.Errorf("archive: log %v LSN %d: no object that holds it can be read: %w", r.log, lsn, err)
	}
	next, err := r.next(ctx, w, lsn, wm)
	if err != nil {
		return piece{}, err
	}
	return piece{}, &NotFoundError{Log: r.log, LSN: lsn, Next: next, Cause: w.broken}
}

// choose selects the object in w that serves lsn, or returns a zero piece.
//
// It first tries objects already known to prove lsn. Next it fetches the unknown cLSNs of "p"
// objects. All proven copies have the same bytes, so it takes the one that extends furthest. As a
// last resort, it uses the watermark and takes the non-void copy with the highest label.
func (r *Reader) choose(ctx context.Context, w *window, lsn, to protocol.LSN, wm Watermark, t *attempt) (piece, error) {
	var best piece
	var unsure []*object // "p" objects whose cLSN has not been read yet
	var copies []*object // hold lsn but do not prove it
	take := func(o *object, end protocol.LSN) {
		end = min(end, to)
		if best.o == nil || end > best.to || (end == best.to && o.key.Label > best.o.key.Label) {
			best = piece{o, lsn, end}
		}
	}
	w.holding(lsn, func(o *object) bool {
		if t.failed[o.location()] != nil {
			return true
		}
		switch end, known := o.provenEnd(); {
		case !known:
			unsure = append(unsure, o)
		case end >= lsn:
			take(o, end)
		default:
			copies = append(copies, o)
		}
		return true
	})
	if best.o != nil {
		return best, nil
	}
	for _, o := range unsure {
		end, err := r.loadCLSN(ctx, o)
		switch {
		case unreadable(err):
			t.fail(o, err)
		case err != nil:
			return piece{}, err
		case end >= lsn:
			take(o, end)
		default:
			copies = append(copies, o)
		}
	}
	if best.o != nil || lsn > wm.LSN || lsn < wm.History.Floor() {
		return best, nil
	}
	for _, o := range copies {
		// wm.end rejects labels that are newer than the history, because the history cannot show
		// whether such copies are void.
		if end := wm.end(o); end >= lsn && (best.o == nil || o.key.Label > best.o.key.Label) {
			best = piece{o, lsn, min(end, to)}
		}
	}
	if best.o != nil {
		// End the piece where the next object begins and choose again there, because that object's
		// copy may be proven or have a higher label.
		if i := w.above(lsn); i < len(w.objects) {
			best.to = min(best.to, w.objects[i].key.First-1)
		}
		best.to = min(best.to, w.upper) // the window is incomplete above upper
	}
	return best, nil
}

// end returns the highest LSN of o that may be served under the watermark, 0 if none.
func (wm Watermark) end(o *object) protocol.LSN {
	if wm.LSN == 0 || o.key.Label > wm.History.Last().Epoch {
		return 0
	}
	return min(o.key.Last, wm.LSN, wm.History.VoidFrom(o.key.Label)-1)
}

// loadCLSN reads the cLSN of a "p" object and returns the highest LSN that the object proves.
func (r *Reader) loadCLSN(ctx context.Context, o *object) (protocol.LSN, error) {
	if end, known := o.provenEnd(); known {
		return end, nil
	}
	a, err := r.a.stat(ctx, o.key)
	if errors.Is(err, objstore.ErrNotFound) {
		return 0, fmt.Errorf("%w: %q: %w", ErrDamaged, r.a.KeyString(o.key), err)
	}
	if err != nil {
		return 0, err
	}
	o.clsn.Store(uint64(a.CLSN) + 1)
	return min(a.CLSN, o.key.Last), nil
}

// next returns the lowest LSN above lsn that an object of the window may serve, or 0.
func (r *Reader) next(ctx context.Context, w *window, lsn protocol.LSN, wm Watermark) (protocol.LSN, error) {
	// Unproven records are served only at or above the history's floor, even if their object begins
	// below it.
	floor, best := wm.History.Floor(), protocol.LSN(0)
	if lsn < floor {
		w.holding(floor, func(o *object) bool {
			if wm.end(o) >= floor {
				best = floor
			}
			return best == 0
		})
	}
	for _, o := range w.objects[w.above(lsn):] {
		if best != 0 && o.key.First >= best {
			break
		}
		if o.gone.Load() {
			continue
		}
		end, err := r.loadCLSN(ctx, o)
		if err != nil {
			if unreadable(err) {
				continue
			}
			return 0, err
		}
		if end >= o.key.First || o.key.First >= floor && wm.end(o) >= o.key.First {
			return o.key.First, nil
		}
	}
	return best, nil
}

// group reads the group that contains lsn into buf, and returns those of its records up to the LSN
// "to" that may be served. If an object is unreadable, group tries another.
func (r *Reader) group(ctx context.Context, lsn, to protocol.LSN, wm Watermark, buf *[]byte) ([]Record, error) {
	var t attempt
	for {
		p, err := r.locate(ctx, lsn, to, wm, &t)
		if err != nil {
			return nil, err
		}
		records, err := r.readGroup(ctx, p, buf)
		if err == nil {
			if len(t.failed) > 0 {
				r.a.counts.fallbacks.Add(1)
			}
			return records, nil
		}
		if !unreadable(err) {
			return nil, err
		}
		t.fail(p.o, err)
	}
}

func (r *Reader) readGroup(ctx context.Context, p piece, buf *[]byte) (records []Record, _ error) {
	t, whole, err := r.footer(ctx, p.o)
	if err != nil {
		return nil, err
	}
	i := t.groupOf(p.from - p.o.key.First)
	u := unit{piece: p, tail: t, whole: whole, first: i, last: i}
	if end, known := p.o.provenEnd(); known && end >= p.from {
		u.from = p.o.key.First // an object that proves a record also proves those before it (A3)
	}
	if err := r.fetch(ctx, &u, buf); err != nil {
		return nil, err
	}
	err = u.records(*buf, func(rec Record) bool {
		records = append(records, rec)
		return true
	})
	return records, err
}

// footers is a FIFO cache of parsed footers. A footer is an object's index and trailer. The cache
// is keyed by location, because the offsets in a footer depend on the copy's compression.
type footers struct {
	mu      sync.Mutex
	tails   map[location]*tail
	order   []location
	entries int
}

// maxFooterEntries bounds the index entries that a Reader caches, up to 24 bytes each. One footer
// is kept whatever its size.
const maxFooterEntries = 1 << 18

func (f *footers) get(key location) *tail {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.tails[key]
}

func (f *footers) put(key location, t *tail) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.tails[key] != nil {
		return
	}
	f.tails[key] = t
	f.order = append(f.order, key)
	f.entries += len(t.groups)
	for f.entries > maxFooterEntries && len(f.order) > 1 {
		f.entries -= len(f.tails[f.order[0]].groups)
		delete(f.tails, f.order[0])
		f.order = f.order[1:]
	}
}

// footerGuess is the size of the first read from the end of an object. It covers the index of a 16
// MiB object whose records have at least 64 bytes.
const footerGuess = 64 << 10

// footer returns an object's verified index, from the cache or with one or two ranged reads. If a
// read happened to cover the entire object, the "whole" result contains the object's bytes.
func (r *Reader) footer(ctx context.Context, o *object) (t *tail, whole []byte, err error) {
	if t := r.footers.get(o.location()); t != nil {
		return t, nil, nil
	}
	fail := func(err error) (*tail, []byte, error) {
		return nil, nil, fmt.Errorf("archive: %q: %w", r.a.nameOf(o), err)
	}
	n := min(o.size, footerGuess)
	b, err := r.a.rangeOf(ctx, o, o.size-n, n, nil)
	if err != nil {
		return nil, nil, err
	}
	size, err := tailSize(b, o.size)
	if err != nil {
		return fail(err)
	}
	if size > n {
		if b, err = r.a.rangeOf(ctx, o, o.size-size, size, nil); err != nil {
			return nil, nil, err
		}
	}
	if t, err = r.parseFooter(o, b); err != nil {
		return nil, nil, err
	}
	if int64(len(b)) == o.size {
		whole = b
	}
	return t, whole, nil
}

// parseFooter verifies and caches an object's index. b contains the end of the object.
func (r *Reader) parseFooter(o *object, b []byte) (*tail, error) {
	size, err := tailSize(b, o.size)
	if err == nil && size > int64(len(b)) {
		err = damage("trailer", "object is cut short")
	}
	var parsed tail
	if err == nil {
		parsed, err = parseTail(b[int64(len(b))-size:], uint64(o.key.Last-o.key.First)+1)
	}
	// The hash ties the footer to the key, and thus to these records.
	if err == nil && parsed.hash != o.key.Hash {
		err = damage("trailer", "belongs to another object")
	}
	if err != nil {
		return nil, fmt.Errorf("archive: %q: %w", r.a.nameOf(o), err)
	}
	r.footers.put(o.location(), &parsed)
	return &parsed, nil
}
