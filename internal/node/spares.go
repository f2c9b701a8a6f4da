package node

import (
	"context"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard/archiver/work"
)

// With a distant object store, a worker mostly waits, and two of them would cap the rate of the
// whole cluster. So while jobs wait, the node adds spare workers in proportion to the store's
// latency. A near store gets none, because they would only take CPU time from the shards.

// latencyPerSpare is the duration of an identity check that justifies one spare worker. Such a
// check is two small requests, so its time does not grow with the number of uploads.
const latencyPerSpare = 20 * time.Millisecond

// allowedSpares returns how many spare workers all crews together may have.
func (n *Node) allowedSpares() int64 {
	fit := n.cfg.ArchiveCacheBytes / 2 / protocol.DefaultSegmentBytes
	return min(fit, int64(n.guard.latency()/latencyPerSpare))
}

// lendSpares starts spare workers for a crew's waiting jobs, until ctx ends. A crew takes only its
// share of them, because those of a disk that hangs do not come back.
func (n *Node) lendSpares(ctx context.Context, c *crew, w *work.Worker) {
	f := &n.flusher
	ended := make(chan struct{})
	for lent := int64(0); ; {
		select {
		case <-ctx.Done():
			return
		case <-ended:
			lent--
		case <-c.queued:
		}
		share := n.allowedSpares() / int64(len(n.crews))
		for range min(share-lent, int64(len(c.jobs))) {
			lent++
			f.wg.Go(func() {
				n.workAsSpare(ctx, c, w)
				select {
				case ended <- struct{}{}:
				case <-ctx.Done():
				}
			})
		}
	}
}

// workAsSpare carries out jobs until none waits.
func (n *Node) workAsSpare(ctx context.Context, c *crew, w *work.Worker) {
	n.runInBackground()
	for ctx.Err() == nil {
		select {
		case j := <-c.jobs:
			n.carryOut(ctx, w, j)
		default:
			return
		}
	}
}
