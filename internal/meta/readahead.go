package meta

import (
	"context"
	"iter"
)

// readResult is a listed record, or the error from reading it.
type readResult[T any] struct {
	name  string
	value T
	err   error
	last  bool // the listing itself has failed
}

// job names a record to read and the channel for the result. Workers are reused across jobs,
// because growing a new goroutine's stack for each job cost a tenth of a listing's CPU time.
type job[T any] struct {
	name   string
	result chan<- readResult[T]
}

// readAll reads the named records and yields them in the same order. It reads up to Config.Ahead
// records concurrently to hide the store's latency.
func readAll[T any](
	ctx context.Context, w operation, ahead int, names iter.Seq2[string, error],
	read func(context.Context, string) (T, error),
) iter.Seq[readResult[T]] {
	if ahead <= 1 {
		return func(yield func(readResult[T]) bool) {
			for name, err := range names {
				f := readResult[T]{name: name, err: err, last: err != nil}
				if err == nil {
					f.value, f.err = read(ctx, name)
				}
				if !yield(f) || f.last {
					return
				}
			}
		}
	}
	return func(yield func(readResult[T]) bool) {
		ctx, cancel := context.WithCancel(ctx)
		queue := make(chan chan readResult[T], ahead-1) // ordered; its capacity limits the requests in flight
		finished := make(chan struct{})
		defer func() {
			cancel()
			for result := range queue { // cancel has aborted the reads in flight
				<-result
			}
			<-finished
		}()
		go func() {
			defer close(finished)
			defer close(queue)
			work := make(chan job[T])
			defer close(work)
			for name, err := range names {
				result := make(chan readResult[T], 1)
				select {
				case queue <- result:
				case <-ctx.Done():
					return
				}
				if err != nil {
					result <- readResult[T]{name: name, err: err, last: true}
					return
				}
				j := job[T]{name, result}
				select {
				case work <- j:
				default: // all are busy
					go func() {
						for ok := true; ok; j, ok = <-work {
							v, err := read(ctx, j.name)
							j.result <- readResult[T]{name: j.name, value: v, err: err}
						}
					}()
				}
			}
		}()
		for result := range queue {
			if f := <-result; !yield(f) || f.last {
				return
			}
		}
		if ctx.Err() != nil { // the listing was cancelled before its end
			yield(readResult[T]{err: w.err(ErrUnavailable, context.Cause(ctx)), last: true})
		}
	}
}
