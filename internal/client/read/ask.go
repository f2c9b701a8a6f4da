package read

import (
	"context"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/protocol"
)

// ask sends a read to member i. It returns nil unless the recorded incarnation sent a usable reply.
func (r *Reader) ask(
	ctx context.Context, e protocol.Ensemble, i int, ask protocol.Read, limit time.Duration,
) *protocol.ReadReply {
	lookup, done := context.WithTimeout(ctx, limit) // the object store may hang
	n := r.client.Transport.Locate(lookup, e[i].Node)
	done()
	m, err := r.client.Transport.Call(ctx, n, &ask, limit)
	if wait := failure.RetryAfter(err); wait > 0 {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.overQuota == nil || wait < failure.RetryAfter(r.overQuota) {
			r.overQuota = err
		}
	}
	reply, ok := m.(*protocol.ReadReply)
	if err != nil || !ok || reply.Incarnation != e[i].Incarnation {
		return nil
	}
	reply.Records = slices.DeleteFunc(reply.Records, func(rec protocol.Record) bool { return rec.LSN > ask.To })
	r.mu.Lock()
	defer r.mu.Unlock()
	r.busy = reply.Status == protocol.StatusOverloaded
	if r.merge.Observe(reply) < 0 {
		return nil
	}
	r.sighted = max(r.sighted, reply.Highest)
	return reply
}
