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
	// retryEvery spaces the loads of files that do not work. A service may take a while to learn of
	// new keys.
	retryEvery = 10 * time.Second
	// loadPatience bounds one load, with its trials.
	loadPatience = 30 * time.Second
)

// Value is safe for concurrent use.
type Value[T any] struct {
	paths []string
	load  func(context.Context) (T, error)
	trial func(context.Context, T) error

	current   atomic.Pointer[T]
	waiting   atomic.Pointer[error] // see Waiting
	isRefused atomic.Bool
	isLooking atomic.Bool // its holder owns the fields below

	lookedAt time.Time
	loadedAt time.Time
	seen     []fs.FileInfo // nil for a file that is absent
}

// New returns a Value without content. Call it before the files are first read, so that no change
// is missed, and then call Set. The load function must fail unless its result works, because a file
// may be half written.
func New[T any](load func(context.Context) (T, error), paths ...string) *Value[T] {
	noTrial := func(context.Context, T) error { return nil }
	return &Value[T]{paths: paths, load: load, trial: noTrial, lookedAt: time.Now(), seen: look(paths)}
}

// SetTrial sets a function that uses some content as its consumer would. New content then replaces
// the old only if it passes that trial, or if the old one was refused and fails it too. Call
// SetTrial before the first Get. The function must not call Get or Refused.
func (v *Value[T]) SetTrial(trial func(context.Context, T) error) { v.trial = trial }

// Waiting returns why changed files are not in use yet, or nil.
func (v *Value[T]) Waiting() error {
	if why := v.waiting.Load(); why != nil {
		return *why
	}
	return nil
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
	hasChanged := !slices.EqualFunc(present, v.seen, isUnchanged)
	isWaiting := v.Waiting() != nil
	isRetryDue := isWaiting && time.Since(v.loadedAt) >= retryEvery
	wasRefused := v.isRefused.Swap(false)
	if !hasChanged && !isRetryDue && !wasRefused {
		return
	}

	err := v.replace(ctx, wasRefused)
	if err != nil && ctx.Err() != nil {
		// A caller that has left says nothing about the files.
		v.isRefused.CompareAndSwap(false, wasRefused)
		return
	}
	v.seen = present
	v.loadedAt = time.Now()
	switch {
	case err == nil:
		v.waiting.Store(nil)
	case hasChanged || isWaiting:
		v.waiting.Store(&err)
	}
}

// replace loads new content, and returns why the old one stays.
func (v *Value[T]) replace(ctx context.Context, wasRefused bool) error {
	ctx, cancel := context.WithTimeout(ctx, loadPatience)
	defer cancel()
	content, err := v.load(ctx)
	if err != nil {
		return err
	}

	// The caller's context has the values of its own request, which those of a trial must not use.
	ctx = bare{ctx}
	if err := v.trial(ctx, content); err != nil {
		// The trial may need a right that neither has, so it cannot keep refused content in use.
		oldHasFailed := wasRefused && v.trial(ctx, *v.current.Load()) != nil && ctx.Err() == nil
		if !oldHasFailed {
			return err
		}
	}
	v.Set(content)
	return nil
}

// bare is a context without its values.
type bare struct{ context.Context }

func (bare) Value(any) any { return nil }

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
