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

// AcceptLoss allows [Client.OpenWriter] to open a log even though some of its records are
// permanently lost (P5). It is the last resort when every open fails because nodes have lost their
// data. Always try to recover the disk of one of those nodes first.
//
// If a normal open can succeed, AcceptLoss loses nothing. The open declares records lost only when
// all of these conditions hold:
//
//   - Every node of the log has replied, except those named in Gone.
//   - The Wait period has passed with no new information from any node.
//   - The records are not in the archive, and no node reports them as archived.
//   - [Config.ListingLag] has passed since the open began, so that listings include the last
//     objects that the lost nodes uploaded. The context's deadline must allow for this delay.
//
// If committed records are missing, the open marks their LSNs as lost ranges.
//
// Finding the end of the log requires the disks of a read quorum of nodes (Replicas − WriteQuorum +
// 1). With fewer disks, the open keeps every record that it finds, acknowledged or not. However,
// the missing disks may have held later records that were acknowledged. The open therefore skips
// 10¹² LSNs and marks them as lost, so that no LSN is assigned twice. If the nodes in Gone are in
// fact running, the previous writer may still reach a write quorum. That writer is not fenced, and
// all its further commits are lost.
//
// A recorded loss is final, even if a node later returns with the records. Read, Scan and Follow
// return [ErrDataLoss] for the lost range. All guarantees still hold for the other records.
//
// A log with positions also needs AcceptLoss if its last record has vanished from the archive. The
// open then marks all records after the last readable one as lost, whatever the nodes report.
type AcceptLoss struct {
	// Log and Epoch must equal the current LogInfo.ID and LogInfo.Epoch. Otherwise the open fails
	// and changes nothing. An AcceptLoss is therefore valid for only one open of one log.
	Log   LogID
	Epoch Epoch
	// Gone names the nodes whose data is permanently lost. The open does not wait for them, but
	// uses their replies if any arrive. The new set of nodes must not include the lost disks. If a
	// node was restarted with an empty directory, name it here and adopt it with
	// WriterOptions.Replace.
	Gone []string
	// Wait is how long the open waits for new information from the nodes before it declares a loss.
	// Zero means (time until the open's deadline − Config.ListingLag) / 3.
	Wait time.Duration
	// Waiting is an optional callback that receives a description of what the open is waiting for.
	// The open checks about once per second, and calls Waiting if the description has changed. The
	// callback must not block and must not use the Client.
	Waiting func(what string)
}

// LostRange is an inclusive range of LSNs that was declared lost with [AcceptLoss].
type LostRange struct {
	From, To LSN
	// Epoch and At are the epoch and time of the open that declared the loss.
	Epoch Epoch
	At    time.Time
	// Skipped is true if the range was skipped because the end of the log was unknown. The range
	// may or may not have contained acknowledged records.
	Skipped bool
}

func lostRanges(lost []meta.LostRange) []LostRange {
	var out []LostRange
	for _, l := range lost {
		out = append(out,
			LostRange{From: LSN(l.From), To: LSN(l.To), Epoch: Epoch(l.Epoch), At: l.At, Skipped: l.Skipped})
	}
	return out
}

// check verifies that the AcceptLoss matches the log's current ID and epoch.
func (a *AcceptLoss) check(rec *meta.LogRecord) error {
	switch {
	case LogID(rec.ID) != a.Log:
		return invalid("", rec.Name, "AcceptLoss is for the log with id %v, this one has %v", a.Log, LogID(rec.ID))
	case Epoch(rec.Epoch) != a.Epoch:
		return invalid("", rec.Name, "AcceptLoss is for the log at epoch %d, but the log is at epoch %d: "+
			"check again what is lost", a.Epoch, rec.Epoch)
	}
	return nil
}

// loss validates o.AcceptLoss and converts it for the opener. It returns nil if the field is nil.
func (o *WriterOptions) loss(
	ctx context.Context, name string, lag time.Duration, recorded, target protocol.Ensemble,
) (*protocol.AcceptLoss, error) {
	a := o.AcceptLoss
	if a == nil {
		return nil, nil
	}
	out := &protocol.AcceptLoss{Wait: protocol.Time(a.Wait), Lag: protocol.Time(lag)}
	deadline, _ := ctx.Deadline() // callContext has set one
	left := time.Until(deadline)
	switch {
	case a.Wait < 0 || a.Wait >= left:
		return nil, invalid("", name, "AcceptLoss.Wait is %v, but must be between zero and the %v left until the "+
			"deadline", a.Wait, left.Round(time.Millisecond))
	case a.Wait+lag >= left:
		return nil, invalid("",
			name, "the deadline is in %v, but the open must wait %v before it declares a loss, because "+
				"listings of the object store may lag (Config.ListingLag): give its context a later deadline",
			left.Round(time.Millisecond), a.Wait+lag)
	case a.Wait == 0:
		out.Wait = protocol.Time((left - lag) / 3)
	}
	for _, gone := range a.Gone {
		i := slices.IndexFunc(recorded, func(m protocol.Member) bool { return string(m.Node) == gone })
		if i < 0 {
			return nil, invalid("", name, "node %q is listed as gone but does not belong to the log", gone)
		}
		if target.Index(recorded[i].Incarnation) >= 0 {
			return nil, invalid("", name, "node %q is listed as gone but would stay in the log with its old disk: "+
				"use Replace to replace the node or adopt its new disk", gone)
		}
		out.Gone = append(out.Gone, recorded[i].Incarnation)
	}
	return out, nil
}

// withLost returns the record as the opener should see it. The opener installs the lost ranges that
// carry its own epoch.
func withLost(rec *meta.LogRecord, vanished protocol.LostRanges) (*meta.LogRecord, error) {
	if len(vanished) == 0 {
		return rec, nil
	}
	more := slices.Clone(vanished)
	for i := range more {
		more[i].Epoch = rec.Epoch
	}
	all, err := rec.LostRanges().With(more)
	out := *rec
	out.Lost = nil
	for _, l := range all {
		out.Lost = append(out.Lost, meta.LostRange{Lost: l})
	}
	return &out, err
}

// queryArchive performs the archive listing and read that the opener needs to check a node's
// report or to declare a loss.
func (call *openCall) queryArchive(ctx context.Context, listAfter *protocol.LSN, read *protocol.ArchiveRead) {
	a, err := call.client.archiveOf(call.client.store, call.id)
	if listAfter != nil {
		var objects []protocol.ArchivedObject
		if err == nil {
			objects, err = a.ListGenuine(ctx, call.id, *listAfter)
		}
		call.mu.Lock()
		call.opener.Listed(call.client.now(), objects, err)
		call.mu.Unlock()
	}
	if read != nil {
		reply := &protocol.FetchReply{
			Log:         call.id,
			Epoch:       call.epoch,
			Req:         read.Fetch.Req,
			Incarnation: read.Fetch.Incarnation,
			Status:      protocol.StatusUnavailable,
		}
		if err == nil {
			err = archive.Answer(ctx, a.Reader(call.id).Scan, read, reply)
		}
		call.mu.Lock()
		if ctx.Err() == nil {
			call.unread = err
		}
		call.opener.Handle(call.client.now(), reply)
		call.mu.Unlock()
	}
	call.advanceAndSend()
}

// lacks describes what the open is waiting for. Callers hold mu.
func (call *openCall) lacks() string {
	if call.unread != nil {
		return fmt.Sprintf("%s; cannot read the archive: %v", call.opener.Lacks(), call.unread)
	}
	return call.opener.Lacks()
}

// reportWaiting calls AcceptLoss.Waiting if the reason for the wait has changed.
func (call *openCall) reportWaiting() {
	if call.consent == nil || call.consent.Waiting == nil {
		return
	}
	call.mu.Lock()
	defer call.mu.Unlock()
	if what := call.lacks(); what != call.reported && call.opener.Err() == nil && call.opener.Result() == nil {
		call.reported = what
		call.consent.Waiting(what)
	}
}

// warnLoss logs each range that an open has declared lost.
func (c *Client) warnLoss(name string, r *protocol.OpenResult) {
	for _, l := range r.Lost {
		c.log.Warn("btrlog: records declared lost with AcceptLoss", "log", name, "epoch", uint64(l.Epoch),
			"from", uint64(l.From), "to", uint64(l.To), "skipped", l.Skipped)
	}
}

// lostAt returns the recorded lost range that contains x, if any.
func (r *Reader) lostAt(x protocol.LSN) (protocol.Lost, bool) {
	if !r.anyLost.Load() {
		return protocol.Lost{}, false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.merge.View().Lost.At(x)
}

// lost returns an error if the LSN "from" is in a recorded lost range. It first rereads the
// metadata, because a range that has since been trimmed must be reported as trimmed (A5).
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
		why = fmt.Errorf("%w: any records after the last one found", why)
	}
	return &Error{
		Kind:  ErrDataLoss,
		Op:    op,
		Log:   r.name,
		From:  LSN(from),
		To:    LSN(l.To),
		Epoch: Epoch(l.Epoch),
		Err:   why,
	}
}

// intactThrough returns the last LSN in [from, to] before the next recorded lost range.
func (r *Reader) intactThrough(from, to protocol.LSN) protocol.LSN {
	r.mu.Lock()
	defer r.mu.Unlock()
	return min(to, r.merge.View().Lost.Next(from)-1)
}
