package takeover

import (
	"context"
	"slices"
	"time"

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

// checkConsent verifies that consent was given for the log as it is now.
func (c *Client) checkConsent(ctx context.Context, consent *AcceptLoss, rec *meta.LogRecord, l layout) error {
	switch {
	case rec.ID != consent.Log:
		return failure.Invalid("", rec.Name, "AcceptLoss is for the log with id %v, this one has %v",
			consent.Log, rec.ID)
	case rec.Epoch != consent.Epoch:
		return failure.Invalid("", rec.Name, "AcceptLoss is for the log at epoch %d, but the log is at epoch %d: "+
			"check again what is lost", consent.Epoch, rec.Epoch)
	}
	_, err := c.lossFor(ctx, consent, rec, l)
	return err
}

// lossFor validates consent, and converts it for the opener.
func (c *Client) lossFor(
	ctx context.Context, consent *AcceptLoss, rec *meta.LogRecord, l layout,
) (*protocol.AcceptLoss, error) {
	wait, lag := consent.Wait, c.host.ListingLag()
	left := time.Duration(c.host.Deadline(ctx) - c.host.Now())
	switch {
	case wait < 0 || wait >= left:
		return nil, failure.Invalid("", rec.Name,
			"AcceptLoss.Wait is %v, but must be between zero and the %v left until the deadline",
			wait, left.Round(time.Millisecond))
	case wait+lag >= left:
		return nil, failure.Invalid("", rec.Name,
			"the deadline is in %v, but the open must wait %v before it declares a loss, because "+
				"listings of the object store may lag (Config.ListingLag): give its context a later deadline",
			left.Round(time.Millisecond), wait+lag)
	case wait == 0:
		wait = (left - lag) / 3
	}

	loss := &protocol.AcceptLoss{
		Wait:    protocol.Time(wait),
		Lag:     protocol.Time(lag),
		Repeats: rec.Role.Kind == meta.Copy,
	}
	for _, gone := range consent.Gone {
		i := slices.Index(l.recorded.Names(), gone)
		if i < 0 {
			return nil, failure.Invalid("", rec.Name,
				"node %q is listed as gone but does not belong to the log", gone)
		}
		if l.target.Index(l.recorded[i].Incarnation) >= 0 {
			return nil, failure.Invalid("", rec.Name,
				"node %q is listed as gone but would stay in the log with its old disk: "+
					"use Replace to replace the node or adopt its new disk", gone)
		}
		loss.Gone = append(loss.Gone, l.recorded[i].Incarnation)
	}
	return loss, nil
}

// withVanished returns the lost ranges as the opener should see them. It installs those that carry
// its own epoch.
func withVanished(rec *meta.LogRecord, vanished protocol.LostRanges) (protocol.LostRanges, error) {
	if len(vanished) == 0 {
		return rec.LostRanges(), nil
	}
	more := slices.Clone(vanished)
	for i := range more {
		more[i].Epoch = rec.Epoch
	}
	return rec.LostRanges().With(more)
}

// giveUpLastRecords completes an open that accepts loss. If the last records of a log with
// positions have vanished from the archive, it records them as lost, or else every later open would
// miss them again. The opener cannot know of them, because it believes a node that reports records
// as archived. Only an install may record a loss, so this takes a further epoch.
func (c *Client) giveUpLastRecords(ctx context.Context, p plan, first *Result, began protocol.Time) (*Result, error) {
	rec, tail := &first.Metadata, first.Opened.Config.Tail
	vanished, err := c.host.Vanished(ctx, rec, tail, began+protocol.Time(c.host.ListingLag()))
	if err != nil {
		return nil, err
	}
	if len(vanished) == 0 {
		return first, nil
	}

	p = p.following(rec.Owner())
	p.to = Target{}
	p.consent = nil
	p.vanished = vanished
	res, err := c.openAsUser(ctx, p)
	if err != nil {
		return nil, err
	}
	c.warnLoss(res)
	res.FirstEpoch = rec.Epoch
	return res, nil
}

// warnLoss logs each range that an open has declared lost.
func (c *Client) warnLoss(res *Result) {
	for _, l := range res.Opened.Lost {
		c.host.Warn("btrlog: records declared lost with AcceptLoss", "log", res.Metadata.Name,
			"epoch", uint64(l.Epoch), "from", uint64(l.From), "to", uint64(l.To), "skipped", l.Skipped)
	}
}
