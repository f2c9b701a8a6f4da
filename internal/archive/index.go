package archive

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sort"
	"strings"
	"sync/atomic"

	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// object is an entry of the index. Only its atomic fields change.
type object struct {
	key  Key
	size int64
	// pack, if not nil, contains the object at offset base.
	pack *pack
	base int64
	// clsn is the cLSN of a "p" object plus one, or 0 until its metadata has been read.
	clsn atomic.Uint64
	// gone is set when a read finds that the object no longer exists.
	gone atomic.Bool
}

// in returns a member as an object of its pack.
func (m *member) in(p *pack) *object {
	return &object{key: m.key, size: m.size, pack: p, base: m.offset}
}

// location identifies one copy of an object, either standalone or in a pack. Copies with the same
// key may differ in compression. The size distinguishes a standalone copy from its replacement.
type location struct {
	key  Key
	size int64
	pack string
}

func (o *object) location() location {
	if o.pack == nil {
		return location{key: o.key, size: o.size}
	}
	return location{o.key, o.size, o.pack.name}
}

// nameOf describes the location of o for error messages.
func (a *Archive) nameOf(o *object) string {
	if o.pack == nil {
		return a.KeyString(o.key)
	}
	return fmt.Sprintf("%s at %d in %s", a.KeyString(o.key), o.base, o.pack.name)
}

// rangeOf reads n bytes at offset of an object.
func (a *Archive) rangeOf(ctx context.Context, o *object, offset, n int64, buf []byte) ([]byte, error) {
	if o.pack == nil {
		return a.getRange(ctx, a.KeyString(o.key), o.size, offset, n, buf)
	}
	return a.getRange(ctx, o.pack.name, o.pack.size, o.base+offset, n, buf)
}

// compareObjects defines the order within a window. Copies in different locations are distinct,
// because one of them may be damaged.
func compareObjects(a, b *object) int {
	return cmp.Or(cmp.Compare(a.key.First, b.key.First), cmp.Compare(a.key.Label, b.key.Label),
		cmp.Compare(a.key.Last, b.key.Last),
		cmp.Compare(a.key.Kind, b.key.Kind), slices.Compare(a.key.Hash[:], b.key.Hash[:]),
		strings.Compare(a.location().pack, b.location().pack))
}

// window is an immutable view of the listed objects of a log that overlap [from, upper]. The
// objects are sorted by first LSN, then by label.
type window struct {
	objects []*object
	// lastMax[i] is the highest last LSN in objects[:i+1]. It lets a backward search stop early.
	lastMax     []protocol.LSN
	from, upper protocol.LSN
	// settled is the end of the proven prefix [from, settled]. New objects matter only above it.
	settled protocol.LSN
	// broken reports unreadable packs that may contain records of the log, or is nil.
	broken error
}

// index keeps the window of one log. Readers use the current window without a lock; refresh
// replaces it.
type index struct {
	a   *Archive
	log protocol.LogID

	// turn is full during a refresh, so that concurrent misses share one listing. It is no mutex,
	// because a reader must be able to stop waiting for the listing of another.
	turn    chan struct{}
	current atomic.Pointer[window]
}

// newWindow builds a window of at most limit objects. It takes ownership of the slice.
func newWindow(objects []*object, from protocol.LSN, limit int) *window {
	w := &window{from: from, upper: protocol.MaxLSN}
	w.objects, w.upper = cutObjects(objects, w.upper, limit)
	w.lastMax = make([]protocol.LSN, len(w.objects))
	var last protocol.LSN
	w.settled = from - 1
	for i, o := range w.objects {
		last = max(last, o.key.Last)
		w.lastMax[i] = last
		if end, known := o.provenEnd(); known && o.key.First <= w.settled+1 {
			w.settled = max(w.settled, end)
		}
	}
	return w
}

// cutObjects sorts the objects, removes duplicates, and truncates the slice to limit. Of two
// duplicates it keeps the older entry, whose cLSN may be cached. It also returns the highest LSN
// for which the result is complete.
func cutObjects(objects []*object, upper protocol.LSN, limit int) ([]*object, protocol.LSN) {
	slices.SortStableFunc(objects, compareObjects)
	objects = slices.CompactFunc(objects, func(a, b *object) bool { return compareObjects(a, b) == 0 })
	if len(objects) > limit {
		upper = min(upper, objects[limit].key.First-1)
		clear(objects[limit:])
		objects = objects[:limit]
	}
	return objects, upper
}

// load builds a window that starts at the LSN "from". The window combines the objects in the keep
// slice with a listing of the objects that end above the LSN "after". The caller must have the
// turn.
func (x *index) load(ctx context.Context, from, after protocol.LSN, keep []*object) (*window, error) {
	objects := slices.Clone(keep)
	upper := protocol.MaxLSN
	limit := x.a.options.MaxObjects
	add := func(o *object) {
		objects = append(objects, o)
		// Truncate while listing, to keep memory within twice the limit.
		if len(objects) >= 2*limit+len(keep) {
			objects, upper = cutObjects(objects, upper, limit)
		}
	}
	// Reload all pack members, even in the settled range, because a merge may have moved them. The
	// directories are cached.
	var members []*object
	var broken error
	listed := make(chan error, 1)
	listPacks := func() {
		var err error
		broken, err = x.a.packedOf(ctx, x.log, from-1, func(m *member, p *pack) { members = append(members, m.in(p)) })
		listed <- err
	}
	if x.a.options.ListTogether {
		var cancel context.CancelFunc
		ctx, cancel = context.WithCancel(ctx)
		defer cancel()
		go listPacks()
	}
	err := x.a.walk(ctx, x.log, after, func(k Key, info objstore.Info) { add(&object{key: k, size: info.Size}) })
	if err != nil {
		return nil, fmt.Errorf("archive: listing the objects of log %v: %w", x.log, err)
	}
	if !x.a.options.ListTogether {
		listPacks()
	}
	if err := <-listed; err != nil {
		return nil, err
	}
	for _, o := range members {
		add(o)
	}
	w := newWindow(objects, from, limit)
	w.broken = broken
	w.upper = min(w.upper, upper)
	x.current.Store(w)
	return w, nil
}

// lock takes the turn. It pauses the time limit of ctx, because the reader that has the turn does
// not report progress to ctx.
func (x *index) lock(ctx context.Context) error {
	select {
	case x.turn <- struct{}{}:
		return nil // even if ctx has ended; a random choice would make simulations differ
	default:
	}
	defer timelimit.Pause(ctx)()
	select {
	case x.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%w: waiting for another listing of log %v: %w", ErrUnavailable, x.log, ctx.Err())
	}
}

func (x *index) unlock() { <-x.turn }

// at returns a window that covers lsn.
func (x *index) at(ctx context.Context, lsn protocol.LSN) (*window, error) {
	if w := x.current.Load(); w.covers(lsn) {
		return w, nil
	}
	if err := x.lock(ctx); err != nil {
		return nil, err
	}
	defer x.unlock()
	w := x.current.Load()
	if w.covers(lsn) {
		return w, nil
	}
	if w != nil && lsn < w.from {
		// A reader that seeks backwards will probably do so again, so index the whole log if it
		// fits.
		if w, err := x.load(ctx, 1, 0, nil); err != nil || w.covers(lsn) {
			return w, err
		}
	}
	w, err := x.load(ctx, lsn, lsn-1, nil)
	if err == nil && !w.covers(lsn) {
		return nil, fmt.Errorf("archive: log %v: more than %d objects hold LSN %d; raise the limit of the index",
			x.log, x.a.options.MaxObjects, lsn)
	}
	return w, err
}

func (w *window) covers(lsn protocol.LSN) bool { return w != nil && w.from <= lsn && lsn <= w.upper }

// refresh returns a window for lsn that is newer than the window that the caller has already seen.
// It reuses the result of a concurrent refresh if possible. If the "all" flag is set, it also
// relists the settled range, to find alternatives to an unreadable object.
func (x *index) refresh(ctx context.Context, seen *window, lsn protocol.LSN, all bool) (*window, error) {
	if err := x.lock(ctx); err != nil {
		return nil, err
	}
	defer x.unlock()
	w := x.current.Load()
	if w != seen && w.covers(lsn) {
		return w, nil
	}
	if !w.covers(lsn) {
		return x.load(ctx, lsn, lsn-1, nil)
	}
	after := w.settled // computed when the window was made; cLSNs learnt since could only raise it
	keep := make([]*object, 0, len(w.objects))
	for _, o := range w.objects {
		switch {
		case o.pack != nil: // listed again
		case o.gone.Load():
			all = true
		default:
			keep = append(keep, o)
		}
	}
	if !all {
		return x.load(ctx, w.from, after, keep)
	}
	// Rebuild the window from a full listing, keeping only the cached cLSNs.
	fresh, err := x.load(ctx, w.from, w.from-1, nil)
	if err != nil {
		return nil, err
	}
	for _, o := range fresh.objects {
		if i, found := slices.BinarySearchFunc(w.objects, o, compareObjects); found {
			o.clsn.CompareAndSwap(0, w.objects[i].clsn.Load())
		}
	}
	return fresh, nil
}

// provenEnd returns the highest LSN that the object proves. It returns false for a "p" object whose
// metadata has not been read.
func (o *object) provenEnd() (protocol.LSN, bool) {
	if o.key.Kind == Committed {
		return o.key.Last, true
	}
	c := o.clsn.Load()
	if c == 0 {
		return 0, false
	}
	return min(o.key.Last, protocol.LSN(c-1)), true
}

// holding calls visit for each object that contains lsn, until visit returns false.
func (w *window) holding(lsn protocol.LSN, visit func(*object) bool) {
	for i := w.above(lsn) - 1; i >= 0 && w.lastMax[i] >= lsn; i-- {
		if o := w.objects[i]; o.key.Last >= lsn && !o.gone.Load() && !visit(o) {
			return
		}
	}
}

// above returns the index of the first object that begins above lsn.
func (w *window) above(lsn protocol.LSN) int {
	return sort.Search(len(w.objects), func(i int) bool { return w.objects[i].key.First > lsn })
}
