package read

import (
	"context"
	"iter"
	"math"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Follow implements btrlog.Reader.Follow.
func (r *Reader) Follow(ctx context.Context, from protocol.LSN) iter.Seq2[Record, error] {
	return r.decrypted(ctx, r.followStored(ctx, from))
}

// followStored takes turns between reading as a scan does, and waiting for one node. Only the reads
// deal with trims, the archive, losses and refusals. A wait passes on what its node sends, and ends
// when there is anything else to do.
func (r *Reader) followStored(ctx context.Context, from protocol.LSN) iter.Seq2[Record, error] {
	const op = "follow"
	return r.stream(ctx, op, from, Forward, func(ctx context.Context, out *sink) error {
		if from > protocol.MaxLSN {
			return failure.Invalid(op, r.name, "LSN %d is out of range", from)
		}
		next, err := r.oldest(ctx, op, from)
		if err != nil {
			return err
		}
		p := follower{reader: r, pause: minPoll, more: chunkRecords - 1}
		defer p.unsubscribe()
		out = p.dating(out)
		// The first reads may turn to a node that has heard of the last commit sooner, which is one
		// that has followers already. So the first wait goes back, or all would gather there.
		home, settled := r.preferred(math.MaxInt), false
		movedAt := time.Now() // when a record last came, or was looked for by a count
		for ctx.Err() == nil {
			if time.Since(movedAt) >= countAfter {
				r.countUnannounced(ctx, next)
				movedAt = time.Now()
			}
			at, to := next, protocol.MaxLSN
			if p.omitted >= next {
				to = p.omitted
			}
			p.omitted = 0
			next, err = r.produce(ctx, op, next, to, out)
			if err != nil {
				if !followerOutlasts(err) {
					return err
				}
				if ctx.Err() != nil {
					break // report why ctx ended, not an earlier timeout
				}
				p.outage(ctx, err)
				continue
			}
			if next > at {
				p.progress()
			}
			if to == protocol.MaxLSN {
				p.caughtUp = r.client.Now()
			}
			if !settled && next > at {
				r.SetPreferred(home)
			}
			settled = true
			// Stay with one node for as long as it delivers new records.
			for before := next - 1; before < next && p.omitted < next; {
				before = next
				if next, err = p.wait(ctx, next, out); err != nil {
					return err
				}
				if next > at {
					at, movedAt = next, time.Now()
				}
			}
		}
		return failure.Waited(op, r.name, ctx, "following at LSN %d", next)
	})
}

// followerOutlasts reports whether err is an outage or overload. If a read of the archive was
// refused, the error has not been converted to an *Error yet, so errors.Is alone would not
// recognise it.
func followerOutlasts(err error) bool {
	kind, _, _ := failure.KindOf(err)
	return kind == failure.ErrUnavailable || kind == failure.ErrOverloaded
}

const (
	minPoll = 2 * time.Millisecond
	maxPoll = 100 * time.Millisecond
	// countAfter is how long a follower waits for a record before it counts the record's copies.
	countAfter = time.Second
	// reloadInterval is how often an idle follower rereads the metadata, in case the log has moved
	// to other nodes.
	reloadInterval = 2 * time.Second
)

// follower is the state of one call of Follow or Await.
type follower struct {
	reader   *Reader
	pause    time.Duration // delay before the next poll if the node replies immediately
	more     protocol.LSN  // records to ask for, behind the next one; zero for Await
	claimed  protocol.LSN  // the watermark in the last reply, which no other node has confirmed
	unopened retry.Backoff // between the reads of the metadata while the log has no nodes
	inOutage bool
	refresh  *refresh  // nil once its result has been seen
	failedAt time.Time // when the last refresh failed; zero if it succeeded

	subscription *transport.Subscription // nil while the follower polls
	pushes       []*protocol.ReadReply   // the last ones taken from it
	omitted      protocol.LSN            // the node will push no record up to here

	// caughtUp is when the follower last had every record, or zero. A later record cannot have been
	// destroyed before that, so a follower at the end of its log does not wait for the store.
	caughtUp protocol.Time
}

// dating returns a sink that tells "out" how new the records are.
func (p *follower) dating(out *sink) *sink {
	return &sink{free: out.free, put: func(c chunk) bool {
		r := p.reader
		r.mu.Lock()
		if c.cold == nil && !r.merge.NeedsRecord() { // an unknown open may have given old records up
			c.seen = p.caughtUp
		}
		r.mu.Unlock()
		return out.put(c)
	}}
}

// waited takes note that a node had nothing to send since the given time. It returns the present.
func (p *follower) waited(since protocol.Time) protocol.Time {
	now := p.reader.client.Now()
	if p.caughtUp != 0 {
		p.caughtUp += now - since
	}
	return now
}

func (p *follower) progress() {
	p.pause = minPoll
	if p.inOutage {
		p.inOutage = false
		p.reader.client.Log.Info("btrlog: follower resumed", "log", p.reader.name)
	}
}

func (p *follower) outage(ctx context.Context, err error) {
	if !p.inOutage {
		p.inOutage = true
		p.reader.client.Log.Warn("btrlog: follower waits for the cluster", "log", p.reader.name, "error", err)
	}
	_ = retry.Sleep(ctx, maxPoll) // the caller checks ctx
}

// wait waits about a second for one node to send records starting at the LSN "next". It sends any
// records to the sink and returns the next LSN to read.
func (p *follower) wait(ctx context.Context, next protocol.LSN, out *sink) (protocol.LSN, error) {
	r := p.reader
	if r.archiveOnly {
		_ = retry.Sleep(ctx, reloadInterval) // the caller checks ctx
		return next, nil
	}
	if err := p.watchMetadata(); err != nil {
		return next, err
	}
	e := r.View().Ensemble
	if len(e) == 0 { // there is no node to wait for, because the log was never opened
		p.unopened.First, p.unopened.Longest = maxPoll, reloadInterval
		_ = retry.Sleep(ctx, p.unopened.Next()) // the caller checks ctx, and rereads the metadata
		return next, nil
	}
	waiting, giveUp := context.WithCancel(ctx)
	defer giveUp()
	if p.refresh != nil {
		defer context.AfterFunc(p.refresh.news, giveUp)()
	}
	w := watch{ctx: waiting, giveUp: giveUp, members: e, member: r.preferred(len(e))}
	var err error
	if p.subscribe(r.source(e[w.member]), next) {
		next, err = p.listen(ctx, w, next, out)
	} else {
		next, err = p.poll(ctx, w, next, out)
	}
	if err == nil && p.refresh != nil && p.refresh.news.Err() != nil && ctx.Err() == nil {
		err = p.watchMetadata()
	}
	return next, err
}

// watch is one wait for a member of the ensemble.
type watch struct {
	ctx     context.Context // ends if the member is late, or the metadata has changed
	giveUp  func()
	members protocol.Ensemble
	member  int
}

// pass sends a reply's records from the LSN "next" on to the sink, and returns the next LSN.
func (p *follower) pass(
	ctx context.Context, reply *protocol.ReadReply, next protocol.LSN, out *sink,
) (protocol.LSN, error) {
	r := p.reader
	p.claimed = reply.CLSN
	f, _ := r.acceptReply(reply, next, nil)
	if len(f.records) == 0 {
		return next, nil
	}
	p.progress()
	if !out.put(chunk{records: r.records(f.records)}) {
		return next, context.Cause(ctx)
	}
	return next + protocol.LSN(len(f.records)), nil
}
