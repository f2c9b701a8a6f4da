package region

import (
	"context"
	"fmt"
	"sync"

	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// Step is a piece of work that ends with its context.
type Step func(context.Context) error

// inOrder stops at the first step that fails.
func inOrder(ctx context.Context, steps ...Step) error {
	for _, s := range steps {
		if err := s(ctx); err != nil {
			return err
		}
	}
	return nil
}

// Together works on all items at once. The first error ends the others.
func Together[T any](ctx context.Context, items []T, work func(context.Context, T) error) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var all sync.WaitGroup
	for _, item := range items {
		all.Go(func() {
			if err := work(ctx, item); err != nil {
				fail(err)
			}
		})
	}
	all.Wait()
	return context.Cause(ctx)
}

// eventually repeats a check until it passes, and otherwise reports how it has failed last.
func eventually(ctx context.Context, what string, check func() error) error {
	var last error
	err := wait.Poll(ctx, what, func() (bool, error) {
		last = check()
		return last == nil, nil
	})
	if err != nil {
		return fmt.Errorf("%w: %w", err, last)
	}
	return nil
}

// InBackground runs work until the returned function is called, which returns its result.
func InBackground(ctx context.Context, work Step) (stop func() error) {
	ctx, cancel := context.WithCancel(ctx)
	result := make(chan error, 1)
	go func() { result <- work(ctx) }()
	return sync.OnceValue(func() error {
		cancel()
		return <-result
	})
}
