// Package inorder runs a function on several inputs at once and yields the results in input order.
// Listings use it to hide the latency of an object store.
package inorder

import (
	"context"
	"iter"
)

// Result is the outcome for one input.
type Result[In, Out any] struct {
	In  In
	Out Out
	Err error
	// Last means that the input sequence yielded an error or that the context ended. Err says why.
	// No result follows.
	Last bool
}

// job is an input and the channel for its result. Workers are reused across jobs, because growing
// a new goroutine's stack for each job cost a tenth of a listing's CPU time.
type job[In, Out any] struct {
	in     In
	result chan<- Result[In, Out]
}

// Map calls f for each input and yields the results in input order. The limit argument bounds the
// number of calls that are running or whose results have yet to be yielded. If the caller's loop
// ends early, Map cancels these calls and waits for them.
//
// With a limit of 1 or less, Map starts no goroutine, so the simulator stays deterministic.
func Map[In, Out any](
	ctx context.Context, limit int, inputs iter.Seq2[In, error], f func(context.Context, In) (Out, error),
) iter.Seq[Result[In, Out]] {
	if limit > 1 {
		return concurrent(ctx, limit, inputs, f)
	}
	return func(yield func(Result[In, Out]) bool) {
		for in, err := range inputs {
			r := Result[In, Out]{In: in, Err: err, Last: err != nil}
			if err == nil {
				r.Out, r.Err = f(ctx, in)
			}
			if !yield(r) || r.Last {
				return
			}
		}
	}
}

func concurrent[In, Out any](
	ctx context.Context, limit int, inputs iter.Seq2[In, error], f func(context.Context, In) (Out, error),
) iter.Seq[Result[In, Out]] {
	return func(yield func(Result[In, Out]) bool) {
		ctx, cancel := context.WithCancel(ctx)
		queue := make(chan chan Result[In, Out], limit-1) // ordered; its capacity limits the calls in flight
		defer func() {
			cancel()
			for result := range queue { // cancel has aborted the calls in flight
				<-result
			}
		}()
		go func() {
			defer close(queue)
			work := make(chan job[In, Out])
			defer close(work)
			for in, err := range inputs {
				result := make(chan Result[In, Out], 1)
				select {
				case queue <- result:
				case <-ctx.Done():
					return
				}
				if err != nil {
					result <- Result[In, Out]{In: in, Err: err, Last: true}
					return
				}
				j := job[In, Out]{in, result}
				select {
				case work <- j:
				default: // all are busy
					go func() {
						for ok := true; ok; j, ok = <-work {
							out, err := f(ctx, j.in)
							j.result <- Result[In, Out]{In: j.in, Out: out, Err: err}
						}
					}()
				}
			}
		}()
		for result := range queue {
			if r := <-result; !yield(r) || r.Last {
				return
			}
		}
		if ctx.Err() != nil { // some inputs may have been skipped
			yield(Result[In, Out]{Err: context.Cause(ctx), Last: true})
		}
	}
}
