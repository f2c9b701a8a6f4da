package btrlog

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// ReopenOptions selects the nodes for [Writer.Reopen], which uses only the fields Nodes, Replace
// and WriteQuorum, and refuses AcceptLoss. The zero value keeps the current nodes.
type ReopenOptions = WriterOptions

// Reopen moves an open writer to another set of nodes (P11). It acquires a new epoch, copies
// missing records to the new nodes, and resends uncommitted records with their original LSNs.
// Appends wait during the move. Pending Sync calls complete in the new epoch.
//
// Most programs never call Reopen. A writer moves its log by itself when a node fails or is
// drained, and when the log is resized.
//
// After a failure, the state of the writer depends on the error:
//
//   - [ErrInvalid], or [ErrUnavailable] without Error.Unknown: the writer continues unchanged.
//   - [ErrUnavailable] with Error.Unknown: the writer still owns the log, but appends may wait
//     until another Reopen succeeds. That Reopen may repeat the options or name different nodes.
//   - [ErrFenced], [ErrNotFound] or [ErrClosed]: the writer has ended. See [Writer.Err].
func (w *Writer) Reopen(ctx context.Context, to ReopenOptions) error {
	const op = "reopen"
	if to.AcceptLoss != nil {
		return invalid(op, w.name, "AcceptLoss needs OpenWriter; a live writer has lost no records")
	}
	o := WriterOptions{Nodes: to.Nodes, Replace: to.Replace, WriteQuorum: to.WriteQuorum, Qw: to.Qw}
	ctx, done := w.client.callContext(ctx)
	defer done()
	select {
	case w.reopen <- struct{}{}:
		defer func() { <-w.reopen }()
	case <-ctx.Done():
		return w.client.finish(op, w.name, waitError(op, w.name, ctx, "waiting for another move of the log to end"))
	}
	if err := checkWriterOptions(op, w.name, &o); err != nil {
		return err
	}
	w.mu.Lock()
	failed, closing := w.err, w.closing
	w.mu.Unlock()
	switch {
	case failed != nil:
		out := *failed
		out.Op = op
		return &out
	case closing:
		return closedError(op, w.name)
	}
	err := w.move(ctx, op, &o)
	if err == nil {
		w.client.replacing.end(w.id, to.Replace)
	}
	return err
}

// replacing holds the Replace option of each log whose open or reopen has begun and not succeeded.
// Such a call may have recorded the new nodes. Its repetition then names nodes that have left the
// log, which in any other call is a mistake.
type replacing struct {
	mu sync.Mutex
	of map[protocol.LogID]map[string]string
}

func (r *replacing) begin(log protocol.LogID, swap map[string]string) {
	if len(swap) == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.of == nil {
		r.of = make(map[protocol.LogID]map[string]string)
	}
	r.of[log] = maps.Clone(swap)
}

func (r *replacing) end(log protocol.LogID, swap map[string]string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(swap) > 0 {
		delete(r.of, log)
	}
}

// rest returns what remains to be done of swap. If an earlier attempt has recorded all the new
// nodes, they only replace themselves.
func (r *replacing) rest(log protocol.LogID, recorded protocol.Ensemble, swap map[string]string) map[string]string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !maps.Equal(r.of[log], swap) {
		return swap
	}
	has := func(node string) bool {
		return slices.ContainsFunc(recorded, func(m protocol.Member) bool { return string(m.Node) == node })
	}
	rest := make(map[string]string)
	for _, node := range swap {
		if rest[node] = node; !has(node) {
			return swap
		}
	}
	return rest
}

// move reopens the log. If maintenance gets in the way, move starts over (P16). Callers hold
// w.reopen.
func (w *Writer) move(ctx context.Context, op string, o *WriterOptions) error {
	err := w.moveOnce(ctx, op, o)
	kind, _, _ := kindOf(err)
	for kind == ErrFenced {
		// Only the metadata tells maintenance from a new writer.
		displaced, failed := w.displaced(ctx)
		if failed != nil {
			err, kind = failed, ErrUnavailable
		}
		if !displaced {
			break
		}
		err = w.moveOnce(ctx, op, o)
		kind, _, _ = kindOf(err)
	}
	if err == nil {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err == nil && (kind == ErrFenced || kind == ErrNotFound) {
		w.fail(err)
	}
	err = w.client.finish(op, w.name, err)
	if e, ok := err.(*Error); ok && w.reopening {
		e.Unknown, e.Retryable = true, w.err == nil && e.Kind != ErrInvalid
	}
	return err
}

func (w *Writer) moveOnce(ctx context.Context, op string, o *WriterOptions) error {
	w.mu.Lock()
	rec := w.metadata
	w.mu.Unlock()
	if err := w.client.reachable(ctx, op, &rec, o); err != nil {
		return err
	}
	res, err := w.client.takeover(ctx, op, w.name, o, w)
	if err != nil {
		return err
	}
	return w.resume(ctx, res)
}

// raise completes a Reopen's request for a new epoch. If the previous request had an unknown
// outcome, raise reuses its nonce (P1). Otherwise the writer could mistake its own epoch for that
// of another writer.
func (w *Writer) raise(r meta.Raise) meta.Raise {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.nonce == "" {
		if w.nonce = r.Nonce; !r.Maintenance {
			w.nonce = meta.ReopenNonce + r.Nonce
		}
	}
	r.Nonce, r.From = w.nonce, w.owner
	r.Known = nil // it may predate the previous attempt
	return r
}

// tokenTaken records the writer's new epoch before any node learns of it. The writer then knows
// that its own Reopen causes the "fenced" replies that follow.
func (w *Writer) tokenTaken(owner meta.Owner) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err != nil {
		return w.err
	}
	return w.tokenTakenLocked(owner)
}

func (w *Writer) tokenTakenLocked(owner meta.Owner) error {
	if w.nonce != owner.Nonce {
		return nil // a read of the metadata has found the token first
	}
	w.nonce, w.owner, w.reopening = "", owner, true
	w.mending.tokenUntil = w.client.now() + protocol.Time(moveTimeout)
	return w.machine.TokenTaken(owner.Epoch)
}

// resume switches the writer to the new epoch and wakes waiting appends.
func (w *Writer) resume(ctx context.Context, res *takeoverResult) error {
	peers := w.endpoint.Connect(ctx, w.ctx, res.result.Config.Ensemble)
	w.mu.Lock()
	if w.err != nil {
		defer w.mu.Unlock()
		return w.err
	}
	now := w.client.now()
	if err := w.machine.Reopened(now, res.result.Config); err != nil {
		w.mu.Unlock()
		return err
	}
	w.setPeers(peers, res.result.Config.Qw)
	w.metadata, w.result, w.times, w.reopening = res.metadata, res.result, res.times, false
	w.sealed, w.mending.unfinished, w.firstEpoch = false, false, 0
	w.machine.SetFlushAge(res.metadata.Settings().FlushAgeMS)
	w.optionsAt = now
	w.tracer.current.lsn = 0
	w.space.wakeFirst()
	w.advanceAndUnlock()
	return nil
}

// reachable checks that a write quorum of the target nodes replies. Reopen calls it first, so that
// it does not abandon a working epoch for unreachable nodes.
func (c *Client) reachable(ctx context.Context, op string, rec *meta.LogRecord, o *WriterOptions) error {
	_, target, qw, err := c.target(ctx, rec, o)
	if err != nil {
		return err
	}
	e := &Error{Kind: ErrUnavailable, Op: op, Log: rec.Name, Retryable: true}
	for i, inc := range c.rollCall(ctx, rec.ID, target, qw) {
		if inc == target[i].Incarnation {
			continue
		}
		e.Missing = append(e.Missing, string(target[i].Node))
		if inc != 0 {
			e.Replaced = append(e.Replaced, string(target[i].Node))
		}
	}
	if alive := len(target) - len(e.Missing); alive < qw {
		e.Err = fmt.Errorf("%d of the %d target nodes answered, need %d; the writer is unchanged",
			alive, len(target), qw)
		return e
	}
	return nil
}

// rollCall returns the incarnation with which each node replies, or zero if it does not. It stops
// waiting once enough nodes have replied with the expected incarnation.
func (c *Client) rollCall(
	ctx context.Context, log protocol.LogID, e protocol.Ensemble, enough int,
) []protocol.Incarnation {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type reply struct {
		member int
		inc    protocol.Incarnation
	}
	replies := make(chan reply, len(e))
	for i, n := range c.transport.LocateAll(ctx, e) {
		go func() {
			m, _ := c.transport.Call(ctx, n, &protocol.Read{Log: log}, askTimeout) // an error is no reply
			if r, ok := m.(*protocol.ReadReply); ok {
				replies <- reply{i, r.Incarnation}
			} else {
				replies <- reply{i, 0}
			}
		}()
	}
	out := make([]protocol.Incarnation, len(e))
	for range e {
		r := <-replies
		if out[r.member] = r.inc; r.inc == e[r.member].Incarnation {
			if enough--; enough == 0 {
				cancel()
			}
		}
	}
	return out
}
