// Package parallel works on several inputs at once, in no particular order. A caller that needs
// the results in order uses package inorder, in which one slow input holds up the rest.
package parallel

import (
	"context"
	"iter"
	"sync"

	"golang.org/x/sync/semaphore"

	"github.com/btrlog/btrlog/internal/base/retry"
)

// Each calls work for every input, and waits for all calls. The first error, of a call or of the
// inputs, cancels the other calls and is returned. So is the cause of a context that has ended.
// The calls do not get that cause, so none can take another input's error for its own.
func Each[T any](
	ctx context.Context, atOnce int, inputs iter.Seq2[T, error], work func(context.Context, T) error,
) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	calls := retry.HideCause(ctx)
	running := semaphore.NewWeighted(int64(atOnce))
	var all sync.WaitGroup

	for input, err := range inputs {
		if err != nil {
			fail(err)
		}
		if running.Acquire(ctx, 1) != nil {
			break
		}

		all.Go(func() {
			// The place is free only after fail, so that no further call starts in it.
			defer running.Release(1)
			if err := work(calls, input); err != nil {
				fail(err)
			}
		})
	}

	all.Wait()
	return context.Cause(ctx)
}

// Indexes yields the indexes of a slice, as inputs for Each.
func Indexes[T any](items []T) iter.Seq2[int, error] {
	return func(yield func(int, error) bool) {
		for i := range items {
			if !yield(i, nil) {
				return
			}
		}
	}
}
