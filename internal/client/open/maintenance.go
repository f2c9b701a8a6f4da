package btrlog

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// MoveOptions configures [Client.MoveLog].
type MoveOptions struct {
	// Nodes and WriteQuorum have the same meaning as in [WriterOptions]. They are not checked
	// against the log's profile.
	Nodes       []string
	WriteQuorum int
	// IfSilentFor is how long the log's writer must have been silent. It must be positive.
	IfSilentFor time.Duration
}

// MoveLog moves a log whose writer is silent to other nodes, without taking the log from that
// writer (P16). If the writer turns out to be alive, it reopens the log by itself and continues
// with the same LSNs. Its caller sees no error.
//
// The nodes call MoveLog to replace a failed or draining node, so programs rarely need it. It needs
// a cluster at format level 2, but not the keys of an encrypted log. The errors are those of
// [Client.OpenWriter]. After [ErrWriterActive], the writer has the log: it was not silent, or it
// took the log back during the move. It is safe to repeat the call.
func (c *Client) MoveLog(ctx context.Context, name string, to MoveOptions) error {
	const op = "move"
	if c.closed() {
		return closedError(op, name)
	}
	ctx, done := c.callContext(ctx)
	defer done()
	o := WriterOptions{Nodes: to.Nodes, WriteQuorum: to.WriteQuorum, IfSilentFor: to.IfSilentFor, NoAppends: true,
		automatic: true, maintenance: true}
	if to.IfSilentFor == 0 {
		return invalid(op, name, "IfSilentFor is zero; an active writer would take its log back at once")
	}
	if err := checkWriterOptions(op, name, &o); err != nil {
		return err
	}
	res, err := c.takeover(ctx, op, name, &o, nil)
	if kind, _, _ := kindOf(err); kind == ErrFenced && c.reclaimed(ctx, name) {
		err = &Error{Kind: ErrWriterActive, Log: name, Retryable: true,
			Err: errors.New("the writer took the log back during the move")}
	}
	if err != nil {
		return c.finish(op, name, err)
	}
	// Closing tells the nodes that the repaired tail is committed, so that they archive it. The log
	// has moved even if that fails, and the next open recovers the tail.
	if w, err := c.newWriter(ctx, name, res, &o); err == nil {
		ctx, cancel := context.WithTimeout(ctx, askTimeout)
		defer cancel()
		_ = w.Close(ctx)
	}
	return nil
}

// reclaimed reports whether the log's last open was a reopen by its writer.
func (c *Client) reclaimed(ctx context.Context, name string) bool {
	log, err := c.catalog.Load(ctx, name)
	return err == nil && strings.HasPrefix(log.Record.OpenNonce, meta.ReopenNonce)
}

// takeoverAsUser is takeover for a new writer. If maintenance fences the open, the open starts
// over. No other user has opened the log in that case, so the open has not lost a race.
func (c *Client) takeoverAsUser(ctx context.Context, op, name string, o WriterOptions) (*takeoverResult, error) {
	for {
		res, err := c.takeover(ctx, op, name, &o, nil)
		if kind, _, _ := kindOf(err); kind != ErrFenced || o.acquired == (meta.Owner{}) || o.AcceptLoss != nil {
			return res, err
		}
		log, failed := c.catalog.Load(ctx, name)
		if failed != nil || log.Record.Displaced.Nonce != o.acquired.Nonce {
			return nil, err
		}
		o.IfSilentFor, o.from, o.acquired = 0, log.Record.Owner(), meta.Owner{}
	}
}

// allTargetsWithin returns how long an open waits for nodes beyond the write quorum. When one node
// is replaced, the other nodes already form a quorum. A move that did not wait could therefore end
// without the copy that it was made for. A rescue does not wait, because appends have stopped.
func (o *WriterOptions) allTargetsWithin() protocol.Time {
	if len(o.Nodes)+len(o.Replace) == 0 || o.rescues || !o.automatic {
		return 0
	}
	return protocol.Time(2 * time.Second)
}

// noncePrefix returns the mark by which the nodes recognize an open that brings no new writer.
func (o *WriterOptions) noncePrefix() string {
	switch {
	case o.maintenance:
		return meta.MaintenanceNonce
	case o.onlyPlaces:
		return meta.ReopenNonce
	}
	return ""
}
