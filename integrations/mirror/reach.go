package mirror

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/own"
)

// reach is the logs that a mirror copies: those that it was given, and those that belong to them.
// It only grows, because a copy that was dropped would silently grow old, and would not follow the
// deletion of its original. It is immutable.
type reach struct {
	given choice
	// taken is as in meta.MirrorReport, and patterns has those of its keys that are no names.
	taken    map[string]string
	patterns choice
}

func (r *reach) has(name string) bool {
	_, isTaken := r.taken[name]
	return isTaken || r.given.has(name) || len(r.patterns) > 0 && r.patterns.has(name)
}

// all returns the reach as one list.
func (r *reach) all() choice { return slices.Concat(r.given, slices.Sorted(maps.Keys(r.taken))) }

func (r *reach) with(more map[string]string) *reach {
	wider := &reach{given: r.given, taken: map[string]string{}}
	maps.Copy(wider.taken, more)
	maps.Copy(wider.taken, r.taken)
	for name := range wider.taken {
		if meta.RefTo(name, 0).IsPattern() {
			wider.patterns = append(wider.patterns, name)
		}
	}
	return wider
}

// widening keeps a leader's reach up to date.
type widening struct {
	// A log is watched before the report claims it, so that it is known to be behind by then.
	watched, claimed atomic.Pointer[reach]
	turn             slots // its one slot is held while they differ

	mu sync.Mutex
	// handled has the version of each record whose belongings are in the reach.
	handled map[string]meta.Version
	// incomplete names the wholes that lack a part, which may yet be created or declared.
	incomplete map[string]bool
}

func newWidening(given choice) *widening {
	w := &widening{turn: make(slots, 1), handled: map[string]meta.Version{}, incomplete: map[string]bool{}}
	w.resume(&reach{given: given})
	return w
}

func (w *widening) resume(r *reach) {
	w.watched.Store(r)
	w.claimed.Store(r)
}

func (w *widening) incompleteWholes() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Collect(maps.Keys(w.incomplete))
}

// takeBelongings must precede the copying of a log, or a copy could look protected without them.
func (l *leader) takeBelongings(ctx context.Context, original *meta.Log) error {
	if len(l.cfg.Logs) == 0 || original.Record.ID == 0 {
		return nil
	}
	w, log, version := l.widening, &original.Record, meta.VersionOf(original.ETag)
	w.mu.Lock()
	handled, isKnown := w.handled[log.Name]
	w.mu.Unlock()
	if isKnown && handled == version {
		return nil
	}

	// A declared part leaves it to its whole, so that a large set is not read once for each part.
	if whole := log.Declared.Whole.Name; whole == "" || !l.reach().has(whole) || len(log.Declared.Needs) > 0 {
		if err := l.takeDeclared(ctx, log); err != nil {
			return err
		}
	}
	// The copy of an idle log gets no round that would ask its format.
	if !isKnown && len(l.cfg.Formats) > 0 && (log.Mark.Kind != "" || len(log.Holds) > 0) {
		reader, err := l.link.from.openReader(ctx, log)
		if err != nil {
			return err
		}
		need, err := l.link.from.needOf(ctx, reader)
		if err == nil && need != nil {
			err = l.takeNeeded(ctx, log.Name, need)
		}
		if err != nil {
			return err
		}
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	w.handled[log.Name] = version
	return nil
}

func (l *leader) reach() *reach { return l.widening.watched.Load() }

// takeDeclared takes what the metadata says.
func (l *leader) takeDeclared(ctx context.Context, log *meta.LogRecord) error {
	b, err := l.link.from.belongingsOf(ctx, log)
	if err != nil {
		return err
	}
	var names []string
	for _, part := range b.Logs {
		names = append(names, part.Name)
	}
	for _, need := range b.Needs {
		var found []meta.Log
		if need.ID != 0 {
			if found, err = l.link.from.needed(ctx, need, l.reach().has); err != nil {
				return err
			}
		}
		if need.ID == 0 || len(found) > 0 {
			names = append(names, need.Name)
		}
	}

	l.widening.noteWhole(b.Logs[0].Name, len(b.Missing) == 0)
	return l.take(ctx, log.Name, names)
}

func (w *widening) noteWhole(name string, isComplete bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.incomplete, name)
	if !isComplete {
		w.incomplete[name] = true
	}
}

// takeLateParts looks again at the wholes that lack a part, because their records need not change.
func (l *leader) takeLateParts(ctx context.Context) error {
	for _, name := range l.widening.incompleteWholes() {
		whole, err := l.link.from.load(ctx, name)
		if err == nil && whole.Record.ID == 0 {
			l.widening.noteWhole(name, true)
		} else if err == nil {
			err = l.takeDeclared(ctx, &whole.Record)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// takeNeeded takes the logs that a format names, for a log whose program has not declared them.
func (l *leader) takeNeeded(ctx context.Context, by string, need *own.Need) error {
	if len(l.cfg.Logs) == 0 {
		return nil
	}
	var names []string
	if need.Prefix != "" {
		isNew := func(listed meta.Listed) bool { return !l.widening.claimed.Load().has(listed.Name) }
		logs, err := l.link.from.logs(ctx, need.Prefix, isNew)
		if err != nil {
			return err
		}
		for _, log := range logs {
			if refersTo(by, need, summarize(&log.Record).info(log.Record.Name)) {
				names = append(names, log.Record.Name)
			}
		}
		return l.take(ctx, by, names)
	}

	all, err := l.link.from.members(ctx, func(meta.Role) bool { return false }) // it remembers the records
	if err != nil {
		return err
	}
	for _, m := range all {
		if refersTo(by, need, m.info) {
			names = append(names, m.info.Name)
		}
	}
	return l.take(ctx, by, names)
}

// take adds names and patterns to the reach, for the sake of a log.
func (l *leader) take(ctx context.Context, by string, names []string) error {
	w := l.widening
	if err := w.turn.take(ctx); err != nil {
		return err
	}
	defer w.turn.give()

	was := w.claimed.Load()
	more := map[string]string{}
	for _, name := range names {
		if !was.has(name) {
			more[name] = by
		}
	}
	if len(more) == 0 {
		return nil
	}

	wider := was.with(more)
	w.watched.Store(wider)
	var added []string
	for name := range more {
		ref := meta.RefTo(name, 0)
		if !ref.IsPattern() {
			added = append(added, name)
			continue
		}
		for listed, err := range l.link.from.list(ctx, ref.Prefix()) {
			if err != nil {
				return err
			}
			if ref.Matches(listed.Name, 0) && !was.has(listed.Name) {
				added = append(added, listed.Name)
			}
		}
	}
	l.table.noteTaken(added)
	w.claimed.Store(wider)
	return nil
}
