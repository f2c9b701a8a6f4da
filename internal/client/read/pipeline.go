package read

import (
	"context"
	"slices"
	"sync"

	"github.com/btrlog/btrlog/internal/protocol"
)

// mostRequests is how many requests a scan keeps under way at the nodes.
const mostRequests = 3

// pipeline fetches consecutive records for one goroutine. While a node delivers one part of a range
// that it calls committed, the pipeline asks for the next parts.
type pipeline struct {
	reader *Reader
	op     string
	to     protocol.LSN

	queue   []*request // in the order of their LSNs
	depth   int        // it grows slowly, or a slow link would look like a hung node
	running sync.WaitGroup
}

// request is a fetch in the background. Its result is valid once done is closed.
type request struct {
	extent
	cancel context.CancelFunc
	done   chan struct{}
	result fetchResult
	err    error
}

// fetch is like Reader.fetch. Each call must begin behind the records of the one before.
func (p *pipeline) fetch(ctx context.Context, from protocol.LSN, miss *coldMiss) (fetchResult, error) {
	f, err := p.take(ctx, from, miss)
	if err != nil || len(f.records) == 0 {
		p.stop()
		return f, err
	}
	p.depth = min(p.depth+1, mostRequests)

	bytes := 1
	for i := range f.records {
		bytes += len(f.records[i].Data)
	}
	length := protocol.LSN(min(max(1, int64(chunkBytes)*int64(len(f.records))/int64(bytes)), chunkRecords))
	next := from + protocol.LSN(len(f.records))
	if len(p.queue) > 0 {
		next = p.queue[len(p.queue)-1].to + 1
	}
	for last := min(p.to, f.committed); len(p.queue) < p.depth && next <= last; next += length {
		p.send(ctx, extent{next, min(next+length-1, last)})
	}
	return f, nil
}

// take returns the result of the request that begins at from, or else makes one.
func (p *pipeline) take(ctx context.Context, from protocol.LSN, miss *coldMiss) (fetchResult, error) {
	to := p.to
	switch {
	case len(p.queue) == 0:
	case p.queue[0].from > from: // the records before it were larger than expected
		to = p.queue[0].from - 1
	default:
		q := p.queue[0]
		p.queue = slices.Delete(p.queue, 0, 1)
		if !q.hasFailed() { // an outage may have ended while the consumer was slow
			<-q.done
			return q.result, q.err
		}
		to = q.to
	}
	step, done := p.reader.client.CallContext(ctx)
	defer done()
	return p.reader.fetch(step, p.op, from, to, chunkBytes, miss)
}

func (q *request) hasFailed() bool {
	select {
	case <-q.done:
		return q.err != nil
	default:
		return false
	}
}

func (p *pipeline) send(ctx context.Context, e extent) {
	q := &request{extent: e, done: make(chan struct{})}
	ctx, q.cancel = p.reader.client.CallContext(ctx)
	p.queue = append(p.queue, q)
	p.running.Go(func() {
		defer close(q.done)
		defer q.cancel()
		q.result, q.err = p.reader.fetch(ctx, p.op, e.from, e.to, 2*chunkBytes, nil)
	})
}

// stop abandons the requests that are under way.
func (p *pipeline) stop() {
	for _, q := range p.queue {
		q.cancel()
	}
	p.running.Wait()
	p.queue, p.depth = nil, 0
}
