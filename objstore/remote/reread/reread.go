// Package reread keeps a value up to date that was made from files, such as credentials which
// another program renews.
package reread

import (
	"context"
	"io/fs"
	"os"
	"slices"
	"sync/atomic"
	"time"
)

const (
	// lookEvery spaces the looks at the files. It also spaces the loads that refusals cause, each
	// of which may ask a service for a token.
	lookEvery = 2 * time.Second
	// loadPatience bounds one load.
	loadPatience = 30 * time.Second
)

// Value is safe for concurrent use.
type Value[T any] struct {
	paths []string
	load  func(context.Context) (T, error)

	current   atomic.Pointer[T]
	isRefused atomic.Bool
	isLooking atomic.Bool // its holder owns the fields below

	lookedAt time.Time
	seen     []fs.FileInfo // nil for a file that is absent
}

// New returns a Value without content. Call it before the files are first read, so that no change
// is missed, and then call Set. The load function must fail unless its result works, because a file
// may be half written.
func New[T any](load func(context.Context) (T, error), paths ...string) *Value[T] {
	return &Value[T]{paths: paths, load: load, lookedAt: time.Now(), seen: look(paths)}
}

// Set replaces the content.
func (v *Value[T]) Set(content T) { v.current.Store(&content) }

// Refused says that the content has not worked. A later Get loads it again, changed or not.
func (v *Value[T]) Refused() { v.isRefused.Store(true) }

// Get returns the content, which it first loads again if that is due. The old content stays if the
// load fails, and other callers get it meanwhile.
func (v *Value[T]) Get(ctx context.Context) T {
	if v.isLooking.CompareAndSwap(false, true) {
		v.refresh(ctx)
		v.isLooking.Store(false)
	}
	return *v.current.Load()
}

func (v *Value[T]) refresh(ctx context.Context) {
	if time.Since(v.lookedAt) < lookEvery {
		return
	}
	defer func() { v.lookedAt = time.Now() }()
	present := look(v.paths)
	wasRefused := v.isRefused.Swap(false)
	if !wasRefused && slices.EqualFunc(present, v.seen, isUnchanged) {
		return
	}

	limited, cancel := context.WithTimeout(ctx, loadPatience)
	defer cancel()
	content, err := v.load(limited)
	if err == nil {
		v.Set(content)
	}
	// Files that do not work are tried again after their next change, or after a refusal. A caller
	// that has left says nothing about them.
	if err == nil || ctx.Err() == nil {
		v.seen = present
	}
}

func look(paths []string) []fs.FileInfo {
	files := make([]fs.FileInfo, len(paths))
	for i, path := range paths {
		if info, err := os.Stat(path); err == nil {
			files[i] = info
		}
	}
	return files
}

// isUnchanged also notices a file that was renamed into place with the same time and size.
func isUnchanged(a, b fs.FileInfo) bool {
	if a == nil || b == nil {
		return a == b
	}
	return os.SameFile(a, b) && a.Size() == b.Size() && a.ModTime().Equal(b.ModTime())
}
