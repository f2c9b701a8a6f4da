package mirror

import (
	"context"

	"golang.org/x/sync/semaphore"

	"github.com/btrlog/btrlog/internal/base/parallel"
)

const (
	// logsAtOnce is how many logs one piece of work handles at the same time.
	logsAtOnce = 64
	// transfersAtOnce is how many logs may catch up at the same time. Each reads 64 MiB ahead.
	transfersAtOnce = 8

	// The objects on their way share budgetUnits times budgetUnit bytes.
	budgetUnit  = 8 << 20
	budgetUnits = 32
)

// slots is a semaphore on which a select can wait.
type slots chan struct{}

func (s slots) take(ctx context.Context) error {
	select {
	case s <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (s slots) give() { <-s }

// each calls work with the index of every item, several at once. The first error ends the others.
func each[T any](ctx context.Context, items []T, atOnce int, work func(ctx context.Context, i int) error) error {
	return parallel.Each(ctx, atOnce, parallel.Indexes(items), work)
}

// budget limits memory.
type budget struct{ units *semaphore.Weighted }

func newBudget() *budget { return &budget{semaphore.NewWeighted(budgetUnits)} }

// reserve waits for room. More than the whole budget gets the whole budget.
func (b *budget) reserve(ctx context.Context, bytes int64) (release func(), err error) {
	n := min(bytes/budgetUnit+1, budgetUnits)
	if b.units.Acquire(ctx, n) != nil {
		return nil, context.Cause(ctx)
	}
	return func() { b.units.Release(n) }, nil
}
