package open

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/meta"
)

// An open chooses its nodes by one roll call. If a reply to that is late, or a node fails later,
// the open is stranded: its nodes form no write quorum, although a rescue would find some that do.

// errStranded means that an open must choose its nodes again, which takes a new epoch.
var errStranded = errors.New("too few of the chosen nodes reply")

// strandedEvery is the pause between two roll calls of an open that has not ended.
const strandedEvery = time.Second

// watchTarget tells drive if the open is stranded, until the returned function is called.
func (call *openCall) watchTarget(ctx context.Context, rec *meta.LogRecord, qw int) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		for retry.Sleep(ctx, strandedEvery) == nil {
			if call.isStranded(ctx, rec, qw) {
				call.strand()
				return
			}
		}
	})

	return func() {
		cancel()
		running.Wait()
	}
}

// isStranded needs two roll calls to agree, because a node that is busy with copies may miss one.
func (call *openCall) isStranded(ctx context.Context, rec *meta.LogRecord, qw int) bool {
	silent := call.client.silent(ctx, rec.ID, call.target, qw)
	if len(call.target)-len(silent) >= qw {
		return false
	}

	to := call.client.Rescue(ctx, rec)
	if to == nil || ctx.Err() != nil {
		return false
	}
	return to.WriteQuorum != qw || !slices.Equal(to.Nodes, call.target.Names())
}

func (call *openCall) strand() {
	call.mu.Lock()
	call.stranded = true
	call.mu.Unlock()

	select {
	case call.notify <- struct{}{}:
	default:
	}
}
