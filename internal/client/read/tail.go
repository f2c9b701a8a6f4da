package read

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Tail returns the last committed record in this cluster, whatever the log's role. See also End.
func (r *Reader) Tail(ctx context.Context) (protocol.LSN, error) {
	const op = "tail"
	if r.client.Closed() {
		return 0, failure.Closed(op, r.name)
	}
	ctx, done := r.client.CallContext(ctx)
	defer done()
	tail, err := r.tail(ctx, op)
	return tail, r.client.Finish(op, r.name, err)
}

func (r *Reader) tail(ctx context.Context, op string) (protocol.LSN, error) {
	// Reread the metadata, because the log may have moved. Every record acknowledged so far is
	// either on the current nodes or below the start of the current epoch.
	early, err := r.reloadAndInquire(ctx)
	if err != nil {
		return 0, err
	}
	if r.archiveOnly {
		return r.archiveTail(ctx)
	}
	ctx = meta.Again(ctx) // from here on, only a sign of a change leads to a reload
	var bound tailBound
	limit := conn.AskTimeout
	var last *failure.Error // the reason for the latest retry
	for {
		v := r.View()
		if len(v.Ensemble) == 0 {
			return 0, nil // the log was never opened, so it is empty
		}
		began := time.Now()
		q := r.inquireUnlessAsked(ctx, v.Ensemble, early, limit)
		early = nil
		tail, decided, why := r.countTail(q, v.Qr(), &bound)
		q.close()
		replies := q.replies
		if limit = grown(limit, began); decided {
			if moved, err := r.movedAway(ctx, v.Ensemble, replies); err != nil {
				return 0, err
			} else if !moved {
				return tail, nil
			}
			bound = tailBound{} // it came from the former nodes
			continue
		}
		if last != nil && ctx.Err() != nil {
			return 0, last // this round was cut short, so report the previous one
		}
		silent := missing(v.Ensemble, replies)
		last = &failure.Error{
			Kind:      r.unavailable(),
			Op:        op,
			Log:       r.name,
			Retryable: true,
			Err:       errors.New("too few of the log's nodes answer"),
		}
		for _, n := range silent {
			last.Missing = append(last.Missing, string(n))
		}
		if why != "" {
			last.From, last.To, last.Err = tail+1, bound.highest, failure.Reworded(why, failure.ErrUndecided)
		}
		if retry.Sleep(ctx, retryPause) != nil {
			return 0, last
		}
		// An open may have moved the log or decided the remaining LSNs.
		if err := r.reload(ctx); err != nil {
			if ctx.Err() != nil {
				return 0, last
			}
			return 0, err
		}
	}
}

// reloadAndInquire rereads the metadata, and meanwhile asks the known nodes for their tails, which
// saves a distant reader a round trip. It returns that inquiry if the metadata is unchanged,
// because it was then the same when the nodes were asked. Otherwise it returns nil.
func (r *Reader) reloadAndInquire(ctx context.Context) (*inquiry, error) {
	before, members := r.Metadata()
	if r.archiveOnly || len(members) == 0 {
		return nil, r.reload(ctx)
	}
	q := r.inquire(ctx, members, protocol.Read{Log: r.id}, conn.AskTimeout)
	q.sendRest()
	err := r.reload(ctx)
	if after, _ := r.Metadata(); err != nil || after.Revision != before.Revision {
		q.close()
		return nil, err
	}
	return q, nil
}

// inquireUnlessAsked returns the early inquiry if it has asked the given nodes, and otherwise a new
// one. A concurrent call may have found other nodes since. The early inquiry may be nil.
func (r *Reader) inquireUnlessAsked(
	ctx context.Context, members protocol.Ensemble, early *inquiry, limit time.Duration,
) *inquiry {
	if early != nil {
		if early.members.Equal(members) {
			return early
		}
		early.close()
	}
	return r.inquire(ctx, members, protocol.Read{Log: r.id}, limit)
}

// tailBound is the highest LSN that a call of Tail must decide. The first read quorum fixes it,
// because Tail need not wait for records appended after the call began.
type tailBound struct {
	highest protocol.LSN
	fixed   bool
}

// countTail makes one attempt for tail. It ends as soon as the replies decide the tail. While they
// do not and a member keeps it waiting, it asks the others again, because they may have received
// more since.
func (r *Reader) countTail(q *inquiry, quorum int, bound *tailBound) (tail protocol.LSN, decided bool, why string) {
	q.sendRest()
	for patience := time.Duration(0); !decided && !q.complete(); {
		if q.next(patience) < 0 {
			q.refresh()
			patience = min(2*patience, maxPoll)
		} else if q.replied() >= quorum {
			tail, decided, why = r.decideTail(q, bound)
			patience = max(patience, stragglerWait)
		}
	}
	if q.replied() < quorum {
		q.settle()
	}
	return tail, decided, why
}

// decideTail examines the replies of at least a read quorum. The tail is decided if it is the same
// whether the members that may still reply store everything or nothing.
func (r *Reader) decideTail(q *inquiry, bound *tailBound) (tail protocol.LSN, decided bool, why string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.merge.View().Ensemble.Equal(q.members) {
		return 0, false, "" // a concurrent call has found a new ensemble
	}
	if !bound.fixed {
		*bound = tailBound{r.merge.Highest(q.replies), true}
	}
	trial := r.merge // a copy, because it believes watermarks that a late reply could deny
	most, decided, why := trial.Tail(bound.highest, q.replies)
	least, _, _ := r.merge.Tail(bound.highest, q.cautious())
	// The replies prove that this is committed, even if no node knows it yet, and whatever becomes
	// of later records. Remember it, so that a later Tail cannot return less.
	r.merge.Counted(least)
	if !decided {
		return most, false, why
	}
	if least < min(most, bound.highest) {
		return least, false, fmt.Sprintf("too few nodes confirm that LSN %d is committed", most)
	}
	return r.merge.Known(), true, ""
}

// countUnannounced raises Committed over the records that a write quorum stores, although no node
// knows that. A writer that dies leaves such records. It asks the nodes only if one has listed a
// record from next on.
//
// Unlike Tail, it needs no object store. Old metadata can make it miss a record, but a record that
// a write quorum has stored under one label is in every later epoch (X11).
func (r *Reader) countUnannounced(ctx context.Context, next protocol.LSN) {
	r.mu.Lock()
	v, sighted := *r.merge.View(), r.sighted
	r.sighted = 0
	r.mu.Unlock()
	if sighted < next {
		return
	}
	q := r.inquire(ctx, v.Ensemble, protocol.Read{Log: r.id}, conn.AskTimeout)
	defer q.close()
	r.countTail(q, v.Qr(), new(tailBound))
}

// movedAway reports whether the log has left the nodes that sent the replies. It fails if the log
// was deleted. A node that has dropped and forgotten a log replies as if the log were empty, which
// would make the tail too short. Only such a reply costs a read of the metadata.
func (r *Reader) movedAway(ctx context.Context, asked protocol.Ensemble, replies []*protocol.ReadReply) (bool, error) {
	blank := func(reply *protocol.ReadReply) bool { return reply != nil && reply.Activated == 0 }
	if !slices.ContainsFunc(replies, blank) {
		return false, nil
	}
	err := r.reload(ctx)
	return !r.View().Ensemble.Equal(asked), err
}
