package open

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// AcceptLoss is the inner form of btrlog.AcceptLoss, which documents the fields.
type AcceptLoss struct {
	Log     protocol.LogID
	Epoch   protocol.Epoch
	Gone    []string
	Wait    time.Duration
	Waiting func(what string)
}

// check verifies that the AcceptLoss matches the log's current ID and epoch.
func (a *AcceptLoss) check(rec *meta.LogRecord) error {
	switch {
	case rec.ID != a.Log:
		return failure.Invalid("", rec.Name, "AcceptLoss is for the log with id %v, this one has %v", a.Log, rec.ID)
	case rec.Epoch != a.Epoch:
		return failure.Invalid("", rec.Name, "AcceptLoss is for the log at epoch %d, but the log is at epoch %d: "+
			"check again what is lost", a.Epoch, rec.Epoch)
	}
	return nil
}

// loss validates o.AcceptLoss and converts it for the opener. It returns nil if the field is nil.
func (o *Options) loss(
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
		return nil, failure.Invalid("", name,
			"AcceptLoss.Wait is %v, but must be between zero and the %v left until the "+
				"deadline", a.Wait, left.Round(time.Millisecond))
	case a.Wait+lag >= left:
		return nil, failure.Invalid("",
			name, "the deadline is in %v, but the open must wait %v before it declares a loss, because "+
				"listings of the object store may lag (Config.ListingLag): give its context a later deadline",
			left.Round(time.Millisecond), a.Wait+lag)
	case a.Wait == 0:
		out.Wait = protocol.Time((left - lag) / 3)
	}
	for _, gone := range a.Gone {
		i := slices.IndexFunc(recorded, func(m protocol.Member) bool { return string(m.Node) == gone })
		if i < 0 {
			return nil, failure.Invalid("", name, "node %q is listed as gone but does not belong to the log", gone)
		}
		if target.Index(recorded[i].Incarnation) >= 0 {
			return nil, failure.Invalid("", name,
				"node %q is listed as gone but would stay in the log with its old disk: "+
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
	a, err := call.client.ArchiveOf(call.client.Store, call.id, nil)
	if listAfter != nil {
		var objects []protocol.ArchivedObject
		if err == nil {
			objects, err = a.ListGenuine(ctx, call.id, *listAfter)
		}
		call.mu.Lock()
		call.opener.Listed(call.client.Now(), objects, err)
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
		call.opener.Handle(call.client.Now(), reply)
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
		c.Log.Warn("btrlog: records declared lost with AcceptLoss", "log", name, "epoch", uint64(l.Epoch),
			"from", uint64(l.From), "to", uint64(l.To), "skipped", l.Skipped)
	}
}
