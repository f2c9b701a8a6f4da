package read

import (
	"context"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/network/transport"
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
	if err != nil || !ok {
		return nil
	}
	reply.Records = slices.DeleteFunc(reply.Records, func(rec protocol.Record) bool { return rec.LSN > ask.To })
	if !r.observe(e[i], reply) {
		return nil
	}
	return reply
}

// askQuickly reads the one record x from the preferred member, without HTTP. If it returns nil, or
// a reply without the record, the caller goes on with an inquiry.
func (r *Reader) askQuickly(ctx context.Context, e protocol.Ensemble, x protocol.LSN) *protocol.ReadReply {
	member, began := e[r.preferred(len(e))], time.Now()
	reply := r.source(member).Read(ctx, x, r.patience())
	if reply == nil {
		return nil
	}
	reply.Records = slices.DeleteFunc(reply.Records, func(rec protocol.Record) bool { return rec.LSN > x })
	if !r.observe(member, reply) {
		return nil
	}
	r.latency.Store(int64(time.Since(began)))
	return reply
}

// observe takes note of a member's reply, by whichever path it came. It reports whether the reply
// may be used.
func (r *Reader) observe(from protocol.Member, reply *protocol.ReadReply) bool {
	if reply.Incarnation != from.Incarnation {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.busy = reply.Status == protocol.StatusOverloaded
	if r.merge.Observe(reply) < 0 {
		return false
	}
	r.sighted = max(r.sighted, reply.Highest)
	return true
}

// sources holds a reader's source for each member that it has used.
type sources map[protocol.Incarnation]*transport.Source

func (r *Reader) source(m protocol.Member) *transport.Source {
	r.mu.Lock()
	defer r.mu.Unlock()
	if s := r.sources[m.Incarnation]; s != nil {
		return s
	}
	if r.sources == nil || len(r.sources) > protocol.MaxEnsemble { // some are former members
		r.sources = sources{}
	}
	r.sources[m.Incarnation] = r.client.Transport.NewSource(r.id, m)
	return r.sources[m.Incarnation]
}
