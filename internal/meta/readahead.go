package meta

import (
	"context"
	"errors"
	"iter"

	"github.com/btrlog/btrlog/internal/base/inorder"
)

// readResult is a listed record, or the error from reading it.
type readResult[T any] struct {
	name  string
	value T
	err   error
	last  bool // the listing itself has failed
}

// readAll reads the named records and yields them in the same order. It reads up to Config.Ahead
// records concurrently to hide the store's latency.
func readAll[T any](
	ctx context.Context, w operation, ahead int, names iter.Seq2[string, error],
	read func(context.Context, string) (T, error),
) iter.Seq[readResult[T]] {
	return func(yield func(readResult[T]) bool) {
		for r := range inorder.Map(ctx, ahead, names, read) {
			if r.Last && ctx.Err() != nil && errors.Is(context.Cause(ctx), r.Err) { // cancelled before its end
				r.Err = w.err(ErrUnavailable, r.Err)
			}
			if !yield(readResult[T]{r.In, r.Out, r.Err, r.Last}) {
				return
			}
		}
	}
}
