package write

import (
	"context"

	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/protocol"
)

// patience lets each commit restart the limits of all waits, because a full window may take any
// time on a slow link. Each wait is for a fixed number of records, so it still ends.
type patience struct {
	committedAt protocol.Time // when the watermark last rose
	commits     chan struct{} // once Close waits, it gets a value when the watermark rises
}

// note is called when the watermark rises. Callers hold the writer's mu.
func (p *patience) note(now protocol.Time) {
	p.committedAt = now
	if p.commits != nil {
		select {
		case p.commits <- struct{}{}:
		default:
		}
	}
}

// watch must precede await. Callers hold the writer's mu.
func (p *patience) watch() {
	if p.commits == nil {
		p.commits = make(chan struct{}, 1)
	}
}

// await returns when one of the channels is closed, or ctx ends.
func (p *patience) await(ctx context.Context, drained, done <-chan struct{}) {
	for {
		select {
		case <-p.commits:
			timelimit.Moved(ctx)
		case <-drained:
			return
		case <-done:
			return
		case <-ctx.Done():
			return
		}
	}
}
