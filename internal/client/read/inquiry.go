package read

import (
	"context"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// A read waits for the preferred node three times as long as the previous read took, within
	// these bounds, and then asks the others too. A slow link thus carries few records twice.
	minHedge = 25 * time.Millisecond
	maxHedge = time.Second
	// stragglerWait is how long a call waits for further replies once a read quorum has replied.
	// It then makes do without them if it can.
	stragglerWait = 10 * time.Millisecond
)

// inquiry is one round of a request to the members of an ensemble. Its caller sees each reply as it
// arrives, and so need not wait for a node that hangs. It is for one goroutine.
type inquiry struct {
	reader  *Reader
	ctx     context.Context
	close   context.CancelFunc // abandons the open requests
	members protocol.Ensemble
	ask     protocol.Read
	limit   time.Duration // how long a node may be silent

	replies []*protocol.ReadReply // the latest usable reply of each member
	open    protocol.Members      // a request is under way
	ended   protocol.Members      // a request has brought a reply or has failed
	results chan result
}

type result struct {
	member int
	reply  *protocol.ReadReply
}

func (r *Reader) inquire(ctx context.Context, e protocol.Ensemble, ask protocol.Read, limit time.Duration) *inquiry {
	q := &inquiry{reader: r, members: e, ask: ask, limit: limit,
		replies: make([]*protocol.ReadReply, len(e)), results: make(chan result, len(e))}
	q.ctx, q.close = context.WithCancel(ctx)
	return q
}

// send asks member i, unless a request to it is under way.
func (q *inquiry) send(i int) {
	if q.open.Has(i) {
		return
	}
	q.open |= 1 << i
	request := func() { q.results <- result{i, q.reader.ask(q.ctx, q.members, i, q.ask, q.limit)} }
	if !q.reader.client.Transport.Go(request) {
		q.results <- result{member: i}
	}
}

// sendRest asks the members that have not been asked.
func (q *inquiry) sendRest() {
	for i := range q.members {
		if !q.ended.Has(i) {
			q.send(i)
		}
	}
}

// refresh asks the members that have replied again.
func (q *inquiry) refresh() {
	for i, reply := range q.replies {
		if reply != nil {
			q.send(i)
		}
	}
}

// next waits for a request to end, and returns its member. It returns -1 if a positive patience
// runs out first.
func (q *inquiry) next(patience time.Duration) int {
	var expired <-chan time.Time
	if patience > 0 {
		t := time.NewTimer(patience)
		defer t.Stop()
		expired = t.C
	}
	select {
	case a := <-q.results:
		q.open = q.open &^ (1 << a.member)
		q.ended = q.ended | 1<<a.member
		if a.reply != nil {
			q.replies[a.member] = a.reply
		}
		return a.member
	case <-expired:
		return -1
	}
}

// complete reports whether every member has replied or failed.
func (q *inquiry) complete() bool { return int(q.ended) == 1<<len(q.members)-1 }

func (q *inquiry) replied() (n int) {
	for _, reply := range q.replies {
		if reply != nil {
			n++
		}
	}
	return n
}

// cautious returns the replies, with an empty one for each member that may still reply. Merge
// assumes that a silent member stores everything. If a member counted as silent before its time is
// up, a lying node would only have to be quick to be believed (LY8).
func (q *inquiry) cautious() []*protocol.ReadReply {
	replies := slices.Clone(q.replies)
	for i := range replies {
		if replies[i] == nil && (!q.ended.Has(i) || q.ctx.Err() != nil) {
			replies[i] = new(protocol.ReadReply)
		}
	}
	return replies
}

// settle accepts each watermark that the replies support.
func (q *inquiry) settle() {
	r := q.reader
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.merge.View().Ensemble.Equal(q.members) {
		r.merge.Settle(q.cautious())
	}
}

// askAll asks all members, and waits until all requests have ended or enough returns true.
func (q *inquiry) askAll(enough func() bool) {
	q.sendRest()
	for !q.complete() && !enough() {
		q.next(0)
	}
	q.settle()
}

// hedge asks the preferred member, and the others if it is slow or if accept refuses its reply. It
// reports whether a reply was accepted. The node that sent it becomes the preferred one.
//
// It gives up on the remaining members if a quorum has replied and needless returns true.
func (q *inquiry) hedge(quorum int, accept func(*protocol.ReadReply) bool, needless func() bool) bool {
	r := q.reader
	first := r.preferred(len(q.members))
	began := time.Now()
	patience := r.patience()
	if q.ctx.Value(insistKey{}) != nil {
		patience = 0
	}
	q.send(first)
	for !q.complete() {
		i := q.next(patience)
		if i >= 0 && q.replies[i] != nil && accept(q.replies[i]) {
			r.SetPreferred(i)
			r.latency.Store(int64(time.Since(began)))
			return true
		}
		q.sendRest()
		patience = 0
		if q.replied() < quorum {
			continue
		}
		if i >= 0 {
			patience = stragglerWait
		} else {
			q.settle()
			if needless() {
				break
			}
		}
	}
	if i := slices.IndexFunc(q.replies, func(r *protocol.ReadReply) bool { return r != nil }); i >= 0 &&
		q.replies[first] == nil {
		r.SetPreferred(i)
	}
	q.settle()
	return false
}

// patience returns how long a read waits for the preferred node alone.
func (r *Reader) patience() time.Duration {
	return min(max(3*time.Duration(r.latency.Load()), minHedge), maxHedge)
}

// insistKey marks the context of a read that wants the preferred node's copy, not the quickest.
type insistKey struct{}

// grown returns the limit for the next round's requests. It doubles if the last round has used it
// up, so that a node that is merely slow gets through in the end.
func grown(limit time.Duration, began time.Time) time.Duration {
	if time.Since(began) >= limit {
		return 2 * limit
	}
	return limit
}
