package btrlog

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// AcceptLoss is the consent of a log's owner to an open that continues without records that are
// lost for good (P5). It is the last resort, when every open fails and names nodes that will never
// come back with their data. First try everything to bring one of their disks back.
//
// The open starts like any other, and if it can succeed, nothing is lost. It gives up missing
// records only when all of the following hold: every node of the log except those named in Gone has
// answered, no node has reported anything new for Wait, and the archive does not have the records
// either. Listings of the object store may not show yet what a lost node wrote last, so the open
// keeps looking until Config.ListingLag has passed since it began. The call therefore needs a
// context with a later deadline. Records that a node of the log calls archived are never given up.
//
//   - Committed records that neither a node nor an object holds are given up. Their LSNs are
//     recorded as lost ranges.
//   - If fewer than a read quorum of the recorded disks (N − Qw + 1) is left, nobody knows where
//     the log ended. Every record that is found stays in the log, whether it was acknowledged or
//     not. There may have been more, including acknowledged ones. So 10¹² LSNs are skipped and
//     recorded as lost, and no LSN is assigned twice. If the previous writer still reaches a write
//     quorum, because some of those nodes are not gone after all, it is not stopped, and the
//     records that it commits from then on are lost.
//
// A recorded loss is final, even if a node with the records returns: Read, Scan and Follow return
// ErrDataLoss with the range, and all records around it are unchanged. For all other LSNs, all
// guarantees hold.
type AcceptLoss struct {
	// Log and Epoch are the LogInfo.ID and LogInfo.Epoch on which the owner based the decision. If
	// anyone has opened the log since, the call changes nothing: a consent is valid for one log,
	// once.
	Log   LogID
	Epoch Epoch
	// Gone names those of the log's nodes that are not waited for, because they or their disks are
	// lost for good. That includes a node that was restarted with an empty directory: name it here,
	// and adopt it with Replace. If a node named here answers all the same, its answer counts. None
	// of them may be in the new set of nodes with its old disk.
	Gone []string
	// Wait is how long no node must have reported anything new before anything is given up. Zero
	// means a third of the time that the call has left after Config.ListingLag.
	Wait time.Duration
	// Waiting, if not nil, is called with a description of what the open is waiting for, whenever
	// that changes, about once per second. It must return at once and must not use the Client.
	Waiting func(what string)
}

// LostRange is a run of LSNs [From, To] that an open gave up with AcceptLoss.
type LostRange struct {
	From, To LSN
	// Epoch is the one that was opened without them, At when.
	Epoch Epoch
	At    time.Time
	// Skipped: it is not known that there was anything. These LSNs may have been given out, and acknowledged.
	Skipped bool
}

func lostRanges(lost []meta.LostRange) []LostRange {
	var out []LostRange
	for _, l := range lost {
		out = append(out, LostRange{From: LSN(l.From), To: LSN(l.To), Epoch: Epoch(l.Epoch), At: l.At, Skipped: l.Skipped})
	}
	return out
}

// consent checks that a consent is for the log as it is.
func (a *AcceptLoss) consent(rec *meta.LogRecord) error {
	switch {
	case LogID(rec.ID) != a.Log:
		return invalid("", rec.Name, "AcceptLoss is for the log with id %v, this one has %v", a.Log, LogID(rec.ID))
	case Epoch(rec.Epoch) != a.Epoch:
		return invalid("", rec.Name, "AcceptLoss is for the log at epoch %d, and it is at %d: look again what is lost", a.Epoch, rec.Epoch)
	}
	return nil
}

// loss is what the opener is told of a consent; nil without one.
func (o *WriterOptions) loss(
	ctx context.Context, name string, lag time.Duration, recorded, target protocol.Ensemble,
) (*protocol.AcceptLoss, error) {
	a := o.AcceptLoss
	if a == nil {
		return nil, nil
	}
	out := &protocol.AcceptLoss{Wait: protocol.Time(a.Wait), Lag: protocol.Time(lag)}
	deadline, _ := ctx.Deadline() // call has set one
	left := time.Until(deadline)
	switch {
	case a.Wait < 0 || a.Wait >= left:
		return nil, invalid("", name, "AcceptLoss.Wait is %v, and the open has %v", a.Wait, left.Round(time.Millisecond))
	case a.Wait+lag >= left:
		return nil, invalid("", name, "the open has %v, and no record can be given up before %v are over, because "+
			"listings of the object store may lag (Config.ListingLag): give its context a later deadline",
			left.Round(time.Millisecond), a.Wait+lag)
	case a.Wait == 0:
		out.Wait = protocol.Time((left - lag) / 3)
	}
	for _, gone := range a.Gone {
		i := slices.IndexFunc(recorded, func(m protocol.Member) bool { return string(m.Node) == gone })
		if i < 0 {
			return nil, invalid("", name, "node %q is called gone and is not one of the log's", gone)
		}
		if target.Index(recorded[i].Incarnation) >= 0 {
			return nil, invalid("", name, "node %q is called gone and is to hold the log with its old disk: exchange it, or adopt its new one, with Replace", gone)
		}
		out.Gone = append(out.Gone, recorded[i].Incarnation)
	}
	return out, nil
}

// lookForLoss does what an open that may lose records asks of the archive.
func (call *openCall) lookForLoss(ctx context.Context, look *protocol.LSN, read *protocol.ArchiveRead) {
	a, err := archive.New(call.c.store, archive.Options{Root: call.c.cfg.Root})
	if look != nil {
		var objects []protocol.ArchivedObject
		if err == nil {
			objects, err = a.Look(ctx, call.id, *look)
		}
		call.mu.Lock()
		call.o.Looked(call.c.now(), objects, err)
		call.mu.Unlock()
	}
	if read != nil {
		reply := &protocol.FetchReply{Log: call.id, Epoch: call.epoch, Req: read.Fetch.Req, Incarnation: read.Fetch.Incarnation, Status: protocol.StatusUnavailable}
		if err == nil {
			archive.Answer(ctx, a.Reader(call.id).Scan, read, reply)
		}
		call.mu.Lock()
		call.o.Handle(call.c.now(), reply)
		call.mu.Unlock()
	}
	call.advanceAndSend()
}

// tellOwner calls AcceptLoss.Waiting if there is news.
func (call *openCall) tellOwner() {
	if call.consent == nil || call.consent.Waiting == nil {
		return
	}
	call.mu.Lock()
	defer call.mu.Unlock()
	if what := call.o.Lacks(); what != call.told && call.o.Err() == nil && call.o.Result() == nil {
		call.told = what
		call.consent.Waiting(what)
	}
}

// noteLoss tells the operator what an open has given up.
func (c *Client) noteLoss(name string, r *protocol.OpenResult) {
	for _, l := range r.Lost {
		c.log.Warn("btrlog: records are lost, as the owner of the log accepts", "log", name, "epoch", uint64(l.Epoch), "from", uint64(l.From), "to", uint64(l.To), "skipped", l.Skipped)
	}
}

// lostAt returns the lost range of the record that x is in.
func (r *Reader) lostAt(x protocol.LSN) (protocol.Lost, bool) {
	if !r.anyLost.Load() {
		return protocol.Lost{}, false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.m.View().Lost.At(x)
}

// lost is the error for an LSN that is on record as lost, or nil. It reads the record again: what is trimmed meanwhile is not lost (A5).
func (r *Reader) lost(ctx context.Context, op string, from protocol.LSN) error {
	if _, ok := r.lostAt(from); !ok {
		return nil
	}
	if err := r.reload(ctx); err != nil {
		return err
	}
	if before := r.view().TrimBefore; from < before {
		return r.trimmed(op, LSN(from), before)
	}
	l, ok := r.lostAt(from)
	if !ok {
		return nil
	}
	why := fmt.Errorf("given up with its owner's consent when the log was opened at epoch %d", l.Epoch)
	if l.Skipped {
		why = fmt.Errorf("%w: whatever there was behind the last record that was found", why)
	}
	return &Error{Kind: ErrDataLoss, Op: op, Log: r.name, From: LSN(from), To: LSN(l.To), Epoch: Epoch(l.Epoch), Err: why}
}

// kept returns the LSN up to which nothing is on record as lost from from on, at most to.
func (r *Reader) kept(from, to protocol.LSN) protocol.LSN {
	r.mu.Lock()
	defer r.mu.Unlock()
	return min(to, r.m.View().Lost.Next(from)-1)
}
