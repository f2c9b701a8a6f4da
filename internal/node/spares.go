package node

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard/archiver"
	"github.com/btrlog/btrlog/internal/shard/archiver/work"
)

// With a distant object store, a worker mostly waits, and two of them would cap the rate of the
// whole cluster. So while jobs wait, the node adds spare workers in proportion to the store's
// latency. A near store gets none, because they would only take CPU time from the shards.
// Neither does a slow link: more uploads would only share it, and each would end later.

// latencyPerSpare is the duration of an identity check that justifies one spare worker. Such a
// check is two small requests, so its time does not grow with the number of uploads.
const latencyPerSpare = 20 * time.Millisecond

// allowedSpares returns how many spare workers all crews together may have.
func (p *crewPool) allowedSpares() int64 {
	fit := p.cfg.ArchiveCacheBytes / 2 / protocol.DefaultSegmentBytes
	return min(fit, int64(p.storeLatency()/latencyPerSpare))
}

// promptUpload is how long an upload may take on a link that has room for more.
const promptUpload = 20 * time.Second

// linkGauge judges from the uploads that have ended whether the next ones will be prompt.
type linkGauge struct {
	mu          sync.Mutex
	promptBytes float64 // the size that an upload may have and still be prompt
	nextBytes   float64 // the size of the largest one since the queues were empty
}

// uploadBytes returns zero for a job that probably uploads nothing.
func uploadBytes(j *archiver.Job) float64 {
	if j.Key.IsListing() || j.HashOnly || j.LookOnly || j.Segment.Rank != 0 {
		return 0
	}
	return float64(cmp.Or(j.Segment.Filled, j.Segment.Limit))
}

func (g *linkGauge) noteQueued(bytes float64, waitingJobs int64) {
	if bytes == 0 {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if waitingJobs == 0 || bytes > g.nextBytes {
		g.nextBytes = bytes
	}
}

// noteEnded lets only a slow upload lower the estimate. A small one mostly shows the latency.
func (g *linkGauge) noteEnded(bytes float64, took time.Duration, done bool) {
	if bytes == 0 {
		return
	}
	fits := bytes * float64(promptUpload) / float64(max(took, time.Millisecond))
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case took > promptUpload:
		g.promptBytes = fits
	case done:
		g.promptBytes = max(g.promptBytes, fits)
	}
}

func (g *linkGauge) hasRoom() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.nextBytes <= g.promptBytes
}

// lendSpares starts spare workers for a crew's waiting jobs, until ctx ends. A crew takes only its
// share of them, because those of a disk that hangs do not come back.
func (p *crewPool) lendSpares(ctx context.Context, c *crew, w *work.Worker) {
	ended := make(chan struct{})
	for lent := int64(0); ; {
		select {
		case <-ctx.Done():
			return
		case <-ended:
			lent--
		case <-c.queued:
		}
		if !p.link.hasRoom() {
			continue
		}
		share := p.allowedSpares() / int64(len(p.byDisk))
		for range min(share-lent, int64(len(c.jobs))) {
			lent++
			p.spawn(func() {
				p.workAsSpare(ctx, c, w)
				select {
				case ended <- struct{}{}:
				case <-ctx.Done():
				}
			})
		}
	}
}

// workAsSpare carries out jobs until none waits, or the link turns out to be slow.
func (p *crewPool) workAsSpare(ctx context.Context, c *crew, w *work.Worker) {
	for ctx.Err() == nil && p.link.hasRoom() {
		select {
		case j := <-c.jobs:
			p.carryOut(ctx, w, j)
		default:
			return
		}
	}
}
