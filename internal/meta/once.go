package meta

import (
	"context"
	"sync"

	"github.com/btrlog/btrlog/objstore"
)

// A report such as 'log info' combines a reader, a survey and a list of nodes. Each of them begins
// by reading the metadata, so that its result is no older than its call. For the report, it is
// enough that no result is older than the report's own start, so they can share those reads.

type onceKey struct{}

// reading holds the store's answers to the requests of one report.
type reading struct {
	mu      sync.Mutex
	answers map[question]*answer
}

// question names a request. A listing has the prefix as its key.
type question struct {
	store, key, after string
	limit             int
}

type answer struct {
	turn  chan struct{} // holds a token while somebody asks or looks
	value any           // nil until a request has succeeded
}

// Once returns a context in which all catalogs together read each record, and each page of a
// listing, only once. It is for one short report, never for work that waits for a change.
func Once(ctx context.Context) context.Context {
	return context.WithValue(ctx, onceKey{}, &reading{answers: map[question]*answer{}})
}

// Again undoes [Once], for a caller who has seen a sign that a record has changed.
func Again(ctx context.Context) context.Context {
	if readingOf(ctx) == nil {
		return ctx
	}
	return context.WithValue(ctx, onceKey{}, (*reading)(nil))
}

func readingOf(ctx context.Context) *reading {
	r, _ := ctx.Value(onceKey{}).(*reading)
	return r
}

// share returns the first answer to a question. After a failure, each caller asks for itself.
func share[T any](ctx context.Context, r *reading, q question, ask func() (T, error)) (T, error) {
	r.mu.Lock()
	a := r.answers[q]
	if a == nil {
		a = &answer{turn: make(chan struct{}, 1)}
		r.answers[q] = a
	}
	r.mu.Unlock()

	select {
	case a.turn <- struct{}{}:
		defer func() { <-a.turn }()
	case <-ctx.Done():
		return ask() // it fails at once, with the store's own error
	}
	if known, ok := a.value.(T); ok {
		return known, nil
	}
	value, err := ask()
	if err == nil {
		a.value = value
	}
	return value, err
}

// objectRead is the answer to a read. Its body must not be changed.
type objectRead struct {
	body []byte
	etag string
}

// readObject makes one attempt to read an object of at most limit bytes.
func (c *Catalog) readObject(ctx context.Context, key string, limit int64) (objectRead, error) {
	ask := func() (objectRead, error) {
		c.reads.Add(1)
		body, info, err := objstore.ReadAll(ctx, c.store, key, limit)
		return objectRead{body, info.ETag}, err
	}
	if r := readingOf(ctx); r != nil {
		return share(ctx, r, question{store: c.store.String(), key: key}, ask)
	}
	return ask()
}

// readPage makes one attempt to list a page. The result must not be changed.
func (c *Catalog) readPage(ctx context.Context, prefix, after string, limit int) (objstore.Page, error) {
	ask := func() (objstore.Page, error) {
		c.lists.Add(1)
		return c.store.List(ctx, prefix, after, limit)
	}
	if r := readingOf(ctx); r != nil {
		return share(ctx, r, question{c.store.String(), prefix, after, limit}, ask)
	}
	return ask()
}
