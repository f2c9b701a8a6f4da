package mirror

import (
	"context"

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

// slots is a semaphore.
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

// budget limits memory. Callers take turns, so that two large ones cannot each hold a part.
type budget struct{ turn, units slots }

func newBudget() *budget { return &budget{turn: make(slots, 1), units: make(slots, budgetUnits)} }

// reserve waits for room. More than the whole budget gets the whole budget.
func (b *budget) reserve(ctx context.Context, bytes int64) (release func(), err error) {
	taken := 0
	release = func() {
		for range taken {
			b.units.give()
		}
	}
	if err := b.turn.take(ctx); err != nil {
		return nil, err
	}
	defer b.turn.give()
	for ; int64(taken) < min(bytes/budgetUnit+1, budgetUnits); taken++ {
		if err := b.units.take(ctx); err != nil {
			release()
			return nil, err
		}
	}
	return release, nil
}
