package collect

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/base/inorder"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Search is the argument of Garbage. Visit and Report are optional.
type Search struct {
	// Old is the cutoff time. Objects that predate it are assumed to appear in every listing.
	Old time.Time
	// Parallel is the number of logs to search at once. If it is 1 or less, Garbage starts no
	// goroutine. The simulator depends on this. Packs are always searched one after another.
	Parallel int
	// Visit is called as soon as an object is found. Calls for different logs may be concurrent.
	Visit func(archive.Garbage) error
	// Report is called for each object that Visit accepted, even if the search then fails. Calls
	// are sequential. The logs' objects come first, ordered by log id, and the packs come last.
	Report func(archive.Garbage) error
}

// Garbage visits every object that collection would delete under the current metadata. This
// includes objects below a trim point and objects of deleted logs. It also includes objects whose
// records are unwanted or duplicated elsewhere, provided that these objects predate the cutoff time
// s.Old.
//
// Garbage is read-only: it does not apply retention or merge packs. The caller may delete the
// visited objects, because trim points only rise and deleted logs never return (A4). The result
// "unknown" lists the archived logs that have no metadata. Their objects are kept, because a client
// may still be creating those logs.
//
// A log whose record is unusable keeps its objects too. Garbage searches all others, and then
// returns the first such error.
//
// Retry after archive.ErrUnavailable or meta.ErrUnavailable. Other errors come from the store or
// from the functions in s.
func Garbage(ctx context.Context, c *meta.Catalog, a *archive.Archive, s Search) (unknown []protocol.LogID, err error) {
	ignore := func(archive.Garbage) error { return nil }
	if s.Visit == nil {
		s.Visit = ignore
	}
	if s.Report == nil {
		s.Report = ignore
	}
	f := finder{Search: s, catalog: c.ForScans(), archive: a, known: make(map[protocol.LogID]protocol.LSN)}
	if err := f.logs(ctx); err != nil {
		return f.unknown, err
	}
	err = a.GarbagePacks(ctx, s.Old, f.keep, func(g archive.Garbage) error {
		if err := s.Visit(g); err != nil {
			return err
		}
		return s.Report(g)
	})
	return f.unknown, cmp.Or(err, f.unusable)
}

// finder is the state of one call of Garbage.
type finder struct {
	Search
	catalog *meta.Catalog
	archive *archive.Archive
	known   map[protocol.LogID]protocol.LSN // results of firstKept
	unknown []protocol.LogID
	listed  bool // known includes the listing of live logs
	// unusable is the first error that concerns only one log's record.
	unusable error
}

// logGarbage is what the search of one log found.
type logGarbage struct {
	loaded  bool // below is valid
	below   protocol.LSN
	visited []archive.Garbage
}

// logs searches the segment objects of all logs. After an error it begins no further log, but it
// finishes those in flight. Otherwise objects would be deleted and never reported.
func (f *finder) logs(ctx context.Context) (err error) {
	pageKeys := 1
	if f.Parallel > 1 {
		pageKeys = 0 // one request per log would set the pace
	}
	var failed atomic.Bool
	ids := func(yield func(protocol.LogID, error) bool) {
		for id, err := range f.archive.LogIDs(ctx, pageKeys) {
			if !yield(id, err) || failed.Load() {
				return
			}
		}
	}
	for r := range inorder.Map(ctx, f.Parallel, ids, f.log) {
		r.Err = f.spare(r.In, r.Err)
		if r.Out.loaded {
			f.remember(r.In, r.Out.below)
		}
		for _, g := range r.Out.visited {
			r.Err = cmp.Or(r.Err, f.Report(g))
		}
		err = cmp.Or(err, r.Err)
		failed.Store(err != nil)
	}
	return err
}

// log searches one log. It may run concurrently, so it does not modify f.
func (f *finder) log(ctx context.Context, id protocol.LogID) (found logGarbage, err error) {
	found.below, err = f.firstKept(ctx, id)
	if found.loaded = err == nil; found.below == 0 {
		return found, err
	}
	_, err = f.archive.Garbage(ctx, id, found.below, f.Old, func(g archive.Garbage) error {
		err := f.Visit(g)
		if err == nil {
			found.visited = append(found.visited, g)
		}
		return err
	})
	return found, err
}

// firstKept returns the first LSN that a log still needs, or 0 if the log has no metadata.
func (f *finder) firstKept(ctx context.Context, id protocol.LogID) (below protocol.LSN, _ error) {
	l, err := f.catalog.LoadByID(ctx, id)
	switch {
	case err == nil:
		below = max(1, l.Record.TrimBefore)
	case errors.Is(err, meta.ErrDeleted):
		below = protocol.MaxLSN + 1
	case !errors.Is(err, meta.ErrNotFound):
		return 0, err
	}
	timelimit.Progress(ctx)
	return below, nil
}

// spare keeps all objects of a log if err calls its record unusable. It returns other errors.
func (f *finder) spare(id protocol.LogID, err error) error {
	if !meta.Unusable(err) {
		return err
	}
	f.known[id] = 0
	f.unusable = cmp.Or(f.unusable, err)
	return nil
}

func (f *finder) remember(id protocol.LogID, below protocol.LSN) {
	if f.known[id] = below; below == 0 {
		f.unknown = append(f.unknown, id)
	}
}

// keep is the archive.Keep for packs, which ask about one log at a time. A parallel search reads
// all live logs at the first miss. An old trim point is safe, because it only keeps more.
func (f *finder) keep(ctx context.Context, id protocol.LogID) (protocol.LSN, error) {
	if _, ok := f.known[id]; !ok && f.Parallel > 1 && !f.listed {
		f.listed = true
		for l, err := range f.catalog.Logs(ctx, "") {
			// After an error, firstKept reads the log again if it matters, and reports the error.
			if _, ok := f.known[l.Record.ID]; err == nil && !ok {
				f.known[l.Record.ID] = max(1, l.Record.TrimBefore)
			}
			timelimit.Progress(ctx)
		}
	}
	if below, ok := f.known[id]; ok {
		return below, nil
	}
	below, err := f.firstKept(ctx, id)
	if err == nil {
		f.remember(id, below)
	}
	return below, f.spare(id, err)
}
