package meta

import (
	"context"
	"errors"
	"iter"
	"maps"
	"slices"
	"strings"
)

// LogList remembers the metadata of all logs, for a caller that needs it again and again. A refresh
// lists the logs, and reads only those whose ETag has changed. The zero LogList is empty. It is not
// safe for concurrent use.
type LogList struct{ entries map[string]*listedLog }

type listedLog struct {
	etag string // in the listing; empty if the record has yet to be read
	log  Log
	err  error
}

// Refresh brings the list up to date, and calls progress after each request. After an error, the
// list keeps what it has. Errors: ErrUnavailable.
func (l *LogList) Refresh(ctx context.Context, c *Catalog, progress func()) error {
	w := operation{op: "list", object: "logs"}
	base := c.cfg.Root + logDir
	listed := make(map[string]string, len(l.entries))
	for after, more := "", true; more; progress() {
		page, err := c.listPage(ctx, w, base, after, 0)
		if err != nil {
			return err
		}
		more = page.More && len(page.Objects) > 0 && len(listed) < maxNames
		for _, o := range page.Objects {
			if name, ok := RecordName(strings.TrimPrefix(o.Key, base)); ok {
				listed[name] = o.ETag
			}
			after = o.Key
		}
	}
	if l.entries == nil {
		l.entries = map[string]*listedLog{}
	}
	var changed []string
	for name, etag := range listed {
		if e := l.entries[name]; e == nil || etag == "" || e.etag != etag {
			changed = append(changed, name)
		}
	}
	slices.Sort(changed)
	names := func(yield func(string, error) bool) {
		for i := 0; i < len(changed) && yield(changed[i], nil); i++ {
		}
	}
	for f := range readAll(ctx, w, c.cfg.Ahead, names, c.Load) {
		if f.last || errors.Is(f.err, ErrUnavailable) {
			return f.err
		}
		f.value.Record.Name = f.name
		l.entries[f.name] = &listedLog{listed[f.name], f.value, f.err}
		progress()
	}
	maps.DeleteFunc(l.entries, func(name string, _ *listedLog) bool { _, ok := listed[name]; return !ok })
	return nil
}

// Load is like Catalog.Load, as of the last refresh. The caller must not modify the record's
// slices.
func (l *LogList) Load(name string) (Log, error) {
	if e := l.entries[name]; e != nil {
		return e.log, e.err
	}
	return Log{}, logOperation("load", name).err(ErrNotFound, nil)
}

// All is like Catalog.Logs, as of the last refresh.
func (l *LogList) All() iter.Seq2[Log, error] {
	return func(yield func(Log, error) bool) {
		for _, name := range slices.Sorted(maps.Keys(l.entries)) {
			if e := l.entries[name]; !errors.Is(e.err, ErrNotFound) && !yield(e.log, e.err) {
				return
			}
		}
	}
}
