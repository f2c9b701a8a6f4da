package open

import (
	"context"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Discard implements btrlog.Client.Discard. It takes two epochs. The first fences the writer and
// settles the end of the log. Only an install may record a loss, and that is the second.
func (c *Client) Discard(ctx context.Context, name string, id protocol.LogID, kind string, r protocol.Lost) error {
	if c.Closed() {
		return failure.Closed(discardOp, name)
	}
	ctx, done := c.StepsContext(ctx, discardOp, name)
	defer done()
	return c.Finish(discardOp, name, c.discard(ctx, name, id, kind, r))
}

const discardOp = "discard"

func (c *Client) discard(ctx context.Context, name string, id protocol.LogID, kind string, r protocol.Lost) error {
	const op = discardOp
	log, err := c.Catalog.Load(ctx, name)
	switch {
	case err != nil:
		return err
	case log.Record.ID != id:
		return failure.Invalid(op, name, "it has the id %v, and not %v", log.Record.ID, id)
	case r.From < log.Record.TrimBefore || r.From > r.To || r.To > protocol.MaxLSN/2:
		return failure.Invalid(op, name, "LSNs %d to %d are no range in a log that begins at %d",
			r.From, r.To, log.Record.TrimBefore)
	}
	if err := log.Record.AdmitOpen(kind); err != nil {
		return err
	}
	settled, err := c.takeoverAsUser(ctx, op, name, Options{NoAppends: true, Kind: kind})
	if err != nil {
		return err
	}
	tail := settled.Result.Config.Tail
	// A mirror may learn of its source's loss only after it has copied the records behind it.
	if settled.Metadata.ID != id || r.From > tail+1 || r.To < tail && !meta.IsMirror(kind) {
		return failure.Invalid(op, name, "it ends at LSN %d, so LSNs %d to %d are not its end; "+
			"nothing was discarded", tail, r.From, r.To)
	}
	again := Options{NoAppends: true, Kind: kind, Automatic: true, from: settled.Metadata.Owner()}
	again.vanished = notYetLost(r, settled.Metadata.LostRanges())
	if len(again.vanished) == 0 {
		return nil
	}
	_, err = c.takeoverAsUser(ctx, op, name, again)
	return err
}

// notYetLost returns the parts of r that lie in none of the recorded ranges.
func notYetLost(r protocol.Lost, recorded protocol.LostRanges) (parts protocol.LostRanges) {
	for next := r.From; next <= r.To; {
		if old, ok := recorded.At(next); ok {
			next = old.To + 1
			continue
		}
		last := min(r.To, recorded.Next(next)-1)
		parts = append(parts, protocol.Lost{From: next, To: last, Skipped: r.Skipped})
		next = last + 1
	}
	return parts
}
