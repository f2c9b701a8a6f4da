package read

import (
	"context"
	"iter"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Follow implements btrlog.Reader.Follow.
func (r *Reader) Follow(ctx context.Context, from protocol.LSN) iter.Seq2[Record, error] {
	return r.decrypted(ctx, r.followStored(ctx, from))
}

func (r *Reader) followStored(ctx context.Context, from protocol.LSN) iter.Seq2[Record, error] {
	return r.stream(ctx, func(ctx context.Context, out *sink) error {
		const op = "follow"
		next, err := r.oldest(ctx, op, from)
		if err != nil {
			return err
		}
		p := pollState{reader: r, pause: minPoll, more: chunkRecords - 1}
		movedAt := time.Now() // when a record last came, or was looked for by a count
		for ctx.Err() == nil {
			if time.Since(movedAt) >= countAfter {
				r.countUnannounced(ctx, next)
				movedAt = time.Now()
			}
			at := next
			next, err = r.produce(ctx, op, next, protocol.MaxLSN, out)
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
			// Stay with one node for as long as it delivers new records.
			for before := next - 1; before < next; {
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
	// holdTimeout is longer than any node holds a long poll.
	holdTimeout = 5 * time.Second
	// reloadInterval is how often an idle follower rereads the metadata, in case the log has moved
	// to other nodes.
	reloadInterval = 2 * time.Second
)

// pollState tracks the back-off and outage state of one Follow call.
type pollState struct {
	reader   *Reader
	pause    time.Duration // delay before the next poll if the node replies immediately
	more     protocol.LSN  // records to ask for, behind the next one
	claimed  protocol.LSN  // the watermark in the last reply, which no other node has confirmed
	unopened retry.Backoff // between the reads of the metadata while the log has no nodes
	inOutage bool
	refresh  *refresh  // nil once its result has been seen
	failedAt time.Time // when the last refresh failed; zero if it succeeded
}

func (p *pollState) progress() {
	p.pause = minPoll
	if p.inOutage {
		p.inOutage = false
		p.reader.client.Log.Info("btrlog: follower resumed", "log", p.reader.name)
	}
}

func (p *pollState) outage(ctx context.Context, err error) {
	if !p.inOutage {
		p.inOutage = true
		p.reader.client.Log.Warn("btrlog: follower waits for the cluster", "log", p.reader.name, "error", err)
	}
	_ = retry.Sleep(ctx, maxPoll) // the caller checks ctx
}

// wait long-polls one node for records starting at the LSN "next". It sends any records to the sink
// and returns the next LSN to read.
func (p *pollState) wait(ctx context.Context, next protocol.LSN, out *sink) (protocol.LSN, error) {
	r := p.reader
	if r.archiveOnly {
		_ = retry.Sleep(ctx, reloadInterval) // the caller checks ctx
		return next, nil
	}
	if err := p.watchMetadata(); err != nil {
		return next, err
	}
	v := r.View()
	if len(v.Ensemble) == 0 { // no node can hold a poll for a log that was never opened
		p.unopened.First, p.unopened.Longest = maxPoll, reloadInterval
		_ = retry.Sleep(ctx, p.unopened.Next()) // the caller checks ctx, and rereads the metadata
		return next, nil
	}
	poll, cancel := context.WithCancel(ctx)
	defer cancel()
	if p.refresh != nil {
		defer context.AfterFunc(p.refresh.news, cancel)()
	}
	i := r.preferred(len(v.Ensemble))
	begin := time.Now()
	defer r.callWitness(poll, v.Ensemble, i, next, cancel).Stop()
	read := protocol.Read{Log: r.id, From: next, To: next + p.more, MaxBytes: chunkBytes}
	read.WaitFor(next)
	reply := r.ask(poll, v.Ensemble, i, read, holdTimeout)
	if poll.Err() != nil && ctx.Err() == nil && reply == nil {
		return next, p.watchMetadata()
	}
	cancel() // the witness is not needed while the consumer is slow
	if reply != nil {
		p.claimed = reply.CLSN
	}
	f, ok := r.acceptReply(reply, next, nil)
	if ok && len(f.records) > 0 {
		p.progress()
		if !out.put(chunk{records: r.records(f.records)}) {
			return next, context.Cause(ctx)
		}
		return next + protocol.LSN(len(f.records)), nil
	}
	if !ok && reply == nil {
		r.SetPreferred(i + 1)
	}
	// The next call to produce asks the other nodes. Back off if this node replied immediately, to
	// avoid a busy loop.
	if time.Since(begin) < p.pause {
		_ = retry.Sleep(ctx, p.pause)
		p.pause = min(2*p.pause, maxPoll)
	}
	return next, nil
}
