package takeover

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/protocol"
)

// explain converts an opener's error to an *Error that names the missing nodes.
func (c *Call) explain(ctx context.Context, err error) error {
	kind, unknown, retryable := failure.KindOf(err)
	e := &failure.Error{Kind: kind, Op: c.attempt.op, Log: c.attempt.name, Unknown: unknown, Retryable: retryable,
		Err: err}
	c.mu.Lock()
	defer c.mu.Unlock()
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		e.Err = fmt.Errorf("cancelled in stage %q: %w", c.opener.Stage(), err)
	}
	if !errors.Is(kind, failure.ErrUnavailable) {
		return e
	}
	if errors.Is(err, protocol.ErrUnavailable) {
		text := fmt.Sprintf("%s, in stage %q", c.lacks(), c.opener.FailedIn())
		e.Err = failure.Reworded(text, errors.Join(err, c.opener.Obstacle()))
	}
	e.Missing, e.Replaced = c.link.Absent()
	return e
}

// lacks describes what the open is waiting for. Callers hold mu.
func (c *Call) lacks() string {
	if c.unread != nil {
		return fmt.Sprintf("%s; cannot read the archive: %v", c.opener.Lacks(), c.unread)
	}
	return c.opener.Lacks()
}

// reportWaiting calls AcceptLoss.Waiting if the reason for the wait has changed. Callers hold mu.
func (c *Call) reportWaiting() {
	consent := c.attempt.consent
	if consent == nil || consent.Waiting == nil || c.opener.Err() != nil || c.opener.Result() != nil {
		return
	}
	if what := c.lacks(); what != c.reported {
		c.reported = what
		consent.Waiting(what)
	}
}

// fencedElsewhere detects an open that was fenced because the nodes use a different object store.
//
// Usually an open is fenced by a newer open. The metadata then shows the new owner, because nodes
// promise an epoch only after the compare-and-swap has recorded it. If the metadata still names
// this open, the nodes found the higher epoch in another store. In that case fencedElsewhere
// returns ErrNotOnRecord.
func (a *attempt) fencedElsewhere(ctx context.Context, err error) error {
	if !errors.Is(err, protocol.ErrFenced) {
		return err
	}
	rec := &a.raised.Record
	if now, unread := a.catalog.Load(ctx, a.name); unread != nil || now.Record.Owner() != rec.Owner() {
		return err
	}
	return fmt.Errorf("%w: %s, but in this client's store the log's record is at epoch %d. If that store is a copy, "+
		"give the copy log nodes of its own; otherwise give client and nodes the same store and root",
		protocol.ErrNotOnRecord, strings.TrimPrefix(err.Error(), protocol.ErrFenced.Error()+": "), rec.Epoch)
}
