package read

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
)

// A walk is a series of reads that move through the log in one direction, as a rollback does. The
// reader fetches the records ahead of a walk into its cache, one window at a time.

const (
	// mostWalks is how many walks a reader tells apart. Each transaction has its own.
	mostWalks = 32
	// mostPrefetches bounds the memory of a client's windows that are under way.
	mostPrefetches = 16
	// stepsToWalk keeps random reads from counting as a walk.
	stepsToWalk = 3
	// restSteps is how long a walk does without windows after one has been of no use.
	restSteps = 16
	// Up to these distances, fetching the records in between costs less than a request for one.
	nodeReachBytes    = 32 << 10
	archiveReachBytes = 256 << 10
	// firstSteps is how many steps a walk's first window from the nodes covers.
	firstSteps = 32
	// prefetchPatience bounds the wait for a window, which any of its records may hold up.
	prefetchPatience = time.Second
)

// walks are a reader's recent walks.
type walks struct {
	archived atomic.Uint64 // the highest LSN that has come from the archive
	// spareSinks keeps the buffers of earlier windows. It is not global, because a channel cannot
	// pass from one simulated clock to the next.
	spareSinks sync.Pool

	mu    sync.Mutex
	all   []*walk
	reads uint64
}

type walk struct {
	at       protocol.LSN // the last record that was read
	backward bool
	steps    int          // in this direction; negative during a rest
	reach    protocol.LSN // the longest step that goes on with it
	lastRead uint64       // a value of walks.reads

	length  protocol.LSN // of the next window; zero before the first
	due     protocol.LSN // from here on, the next window is needed; zero for at once
	loaded  extent       // what the last window has put into the cache
	loading *window
	began   time.Time // of loading
}

func (e extent) has(x protocol.LSN) bool { return e.from <= x && x <= e.to }

func distance(a, b protocol.LSN) protocol.LSN { return max(a, b) - min(a, b) }

// noteArchived records that x has come from the archive. So will all records before it, probably.
func (s *walks) noteArchived(x protocol.LSN) {
	if uint64(x) > s.archived.Load() {
		s.archived.Store(uint64(x))
	}
}

// await waits for a window that is under way with record x, and reports whether there was one.
func (s *walks) await(ctx context.Context, x protocol.LSN) bool {
	s.mu.Lock()
	for _, w := range s.all {
		if loading, began := w.loading, w.began; loading != nil && loading.has(x) {
			s.mu.Unlock()
			awaitBriefly(ctx, loading.done, prefetchPatience-time.Since(began))
			return true
		}
	}
	s.mu.Unlock()
	return false
}

// nearest returns the walk that a read of x goes on with. If there is none, one begins at x.
func (s *walks) nearest(x protocol.LSN) *walk {
	var near, oldest *walk
	for _, w := range s.all {
		if d := distance(w.at, x); d <= w.reach && (near == nil || d < distance(near.at, x)) {
			near = w
		}
		if w.loading == nil && (oldest == nil || w.lastRead < oldest.lastRead) {
			oldest = w
		}
	}
	switch {
	case near != nil:
		return near
	case len(s.all) < mostWalks: // at least one is not loading otherwise; see mostPrefetches
		oldest = new(walk)
		s.all = append(s.all, oldest)
	}
	*oldest = walk{at: x}
	return oldest
}

// restart forgets the windows, and lets the walk wait for some steps.
func (w *walk) restart(rest int) {
	w.steps, w.length, w.due, w.loaded = -rest, 0, 0, extent{}
}

// step moves the walk to x, and reports whether it needs a window.
func (w *walk) step(x protocol.LSN, missed bool) bool {
	if x == w.at {
		return false
	}
	if backward := x < w.at; backward != w.backward {
		w.backward = backward
		w.restart(0)
	}
	if missed && w.loaded.has(x) { // the cache is too small for all the walks
		w.restart(restSteps)
	}
	w.at = x
	w.steps++
	isDue := missed || w.due == 0 || x == w.due || (x < w.due) == w.backward
	return w.steps >= stepsToWalk && w.loading == nil && isDue
}

// ahead returns the LSN that lies n records ahead of the walk, or the end of all LSNs.
func (w *walk) ahead(x, n protocol.LSN) protocol.LSN {
	if w.backward {
		return x - min(n, x)
	}
	return min(x+n, protocol.MaxLSN)
}

// noteRead tells the walks that a record was read, and whether that took a request of its own.
func (r *Reader) noteRead(x protocol.LSN, size int, missed bool, v validity) {
	s := &r.walks
	archived := uint64(x) <= s.archived.Load()
	reachBytes, mostBytes := nodeReachBytes, chunkBytes
	if archived {
		reachBytes, mostBytes = archiveReachBytes, windowBytes
	}
	recordsIn := func(bytes int) protocol.LSN { return protocol.LSN(max(1, bytes/(size+recordOverhead))) }

	s.mu.Lock()
	defer s.mu.Unlock()
	w := s.nearest(x)
	stride := distance(w.at, x)
	needed := w.step(x, missed)
	s.reads++
	w.lastRead = s.reads
	w.reach = max(recordsIn(reachBytes), w.length/windowGrowth)
	if !needed {
		return
	}

	switch {
	case w.length != 0:
	case archived:
		w.length = recordsIn(windowBytes / windowGrowth)
	default:
		w.length = min(firstSteps*stride, recordsIn(mostBytes))
	}
	if e, ok := r.nextWindow(w, v); ok {
		r.prefetch(w, e, mostBytes)
	}
}

// nextWindow returns the records ahead of the walk that the cache lacks, unless it has enough.
func (r *Reader) nextWindow(w *walk, v validity) (extent, bool) {
	near := w.ahead(w.at, 1)
	for {
		if distance(w.at, near) > w.length {
			w.due = w.ahead(w.at, max(1, w.length/2))
			return extent{}, false
		}
		hit, ok := r.kept(near, v)
		if !ok {
			break
		}
		near = hit.Last + 1
		if w.backward {
			near = hit.First - 1
		}
	}

	w.due = near
	far := w.ahead(near, w.length-1)
	e := extent{max(min(near, far), r.client.TrimmedBefore(r.id), 1), max(near, far)}
	if !w.backward {
		e.to = r.IntactThrough(e.from, e.to)
	}
	if e.from > e.to {
		w.restart(restSteps)
	}
	return e, e.from <= e.to
}

// prefetch loads a window into the cache, in the background. It reports no error, because the read
// that needs a missing record will.
func (r *Reader) prefetch(w *walk, e extent, mostBytes int) {
	if r.client.Prefetches.Add(1) > mostPrefetches {
		r.client.Prefetches.Add(-1)
		w.restart(restSteps)
		return
	}
	loading := newWindow(e)
	w.loading, w.began = loading, time.Now()
	run := func() {
		defer close(loading.done)
		defer r.client.Prefetches.Add(-1)
		loaded := r.loadIntoCache(loading)

		r.walks.mu.Lock()
		defer r.walks.mu.Unlock()
		w.loading = nil
		w.loaded, w.length = loaded, loading.nextLength(mostBytes, windowGrowth)
		if loaded != e && !loading.oversized { // it has met the end of the log, or a failure
			w.restart(restSteps)
		}
	}
	if !r.client.Transport.Go(run) {
		go run() // the client is closed, so it ends at once
	}
}

// loadIntoCache returns the range that it has stored.
func (r *Reader) loadIntoCache(w *window) (loaded extent) {
	ctx, done := r.client.CallContext(context.Background())
	defer done()
	buffers, ok := r.walks.spareSinks.Get().(*sink)
	if !ok {
		buffers = newSink(nil)
	}
	defer r.walks.spareSinks.Put(buffers)
	stamp := r.cache.Stamp(r.client.Now())
	w.load(ctx, func(ctx context.Context, from, to protocol.LSN, out *sink) error {
		_, err := r.produce(ctx, readOp, from, to, out)
		return err
	}, buffers.free)

	for _, c := range w.chunks {
		if loaded.from == 0 {
			loaded.from = c.records[0].LSN
		}
		loaded.to = c.records[len(c.records)-1].LSN
		if c.cold != nil {
			r.walks.noteArchived(loaded.to)
		}
		r.cache.Put(stamp, c.records[0].LSN, len(c.records), func(i int) (protocol.Position, []byte) {
			return c.records[i].Position, c.records[i].Data
		})
		buffers.recycle(c.cold)
	}
	return loaded
}
