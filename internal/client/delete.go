package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/btrlog/btrlog/internal/archive/folders"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/client/open"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/planted"
	"github.com/btrlog/btrlog/internal/protocol"
)

const deleteOp = "delete"

var errOpenedMeanwhile = errors.New("the log was opened meanwhile")

// Deletion is the argument of Client.Delete.
type Deletion struct {
	// Destruction may lack the id. The deletion then takes the log that has the name when it
	// begins.
	meta.Destruction
	// Unchanged refuses the deletion if an open has completed after the epoch Opened. An open that
	// is still under way has committed nothing, and the deletion fences it.
	Unchanged bool
	Opened    protocol.Epoch
	DryRun    bool
}

// Delete implements btrlog.Client.DeleteLog.
func (c *Client) Delete(ctx context.Context, d Deletion) error {
	if c.Closed() {
		return failure.Closed(deleteOp, d.Name)
	}
	ctx, done := c.StepsContext(ctx, deleteOp, d.Name)
	defer done()
	call := &deleteCall{client: c, request: d}
	err := call.run(ctx)
	if d.Unchanged && errors.Is(err, meta.ErrReplaced) {
		err = &failure.Error{Kind: failure.ErrFenced, Err: meta.ErrReplaced}
	}
	return c.Finish(deleteOp, d.Name, err)
}

// deleteCall is one deletion.
type deleteCall struct {
	client  *Client
	request Deletion
	gate    meta.Destruction
	// reclaimed has the epochs with which the writer has taken its log back from this call.
	reclaimed []protocol.Epoch
}

// run fences the writer as maintenance does. The gate may yet refuse the tombstone, or this process
// may die, and the writer then takes its log back (P16). A busy writer may do that before the
// tombstone is written. If it does so every time, the last attempt ends it for good.
func (call *deleteCall) run(ctx context.Context) error {
	c := call.client
	log, err := call.check(ctx)
	if err != nil {
		return err
	}
	if call.request.DryRun {
		return c.CheckFence(ctx, deleteOp, &log.Record)
	}
	if !open.CanFenceGently(&log.Record) || planted.Has(planted.DeletionEndsWriter) {
		return call.lastAttempt(ctx, &log)
	}

	for range open.GentleAttempts {
		epoch, err := call.attempt(ctx, &log, true)
		if !errors.Is(err, errOpenedMeanwhile) {
			return err
		}
		now, unread := c.Catalog.Load(ctx, call.gate.Name)
		if unread != nil || now.Record.Epoch != epoch+1 || !strings.HasPrefix(now.Record.OpenNonce, meta.ReopenNonce) {
			return err
		}
		log = now
		call.reclaimed = append(call.reclaimed, now.Record.Epoch)
	}
	return call.lastAttempt(ctx, &log)
}

// lastAttempt ends the writer, even if the gate then refuses the tombstone.
func (call *deleteCall) lastAttempt(ctx context.Context, known *meta.Log) error {
	epoch, err := call.attempt(ctx, known, false)
	if epoch == 0 {
		return err
	}
	return failure.AfterFence(err)
}

// check finds what would refuse the deletion, and fences nobody.
func (call *deleteCall) check(ctx context.Context) (meta.Log, error) {
	c, name := call.client, call.request.Name
	if err := c.Require(ctx, deleteOp, name, conn.Delete); err != nil {
		return meta.Log{}, err
	}
	log, err := c.Catalog.Load(ctx, name)
	if err != nil {
		return log, err
	}
	call.gate = call.request.Destruction
	call.gate.Act = meta.Delete
	call.gate.Reason = call.reason
	if call.gate.ID == 0 {
		call.gate.ID = log.Record.ID
	}
	return log, call.gate.Decide(&log.Record)
}

func (call *deleteCall) reason(rec *meta.LogRecord) error {
	r := &call.request
	opened := rec.History.Last().Epoch
	if r.Unchanged && opened != r.Opened && !slices.Contains(call.reclaimed, opened) {
		return &failure.Error{Kind: failure.ErrFenced, Op: deleteOp, Log: r.Name,
			Err: errors.New("it was opened meanwhile, by " + rec.LastUser().Opener)}
	}
	if r.Reason == nil {
		return nil
	}
	return r.Reason(rec)
}

// attempt fences the writer and writes the tombstone. It returns its epoch, or zero if it got none.
func (call *deleteCall) attempt(ctx context.Context, known *meta.Log, maintenance bool) (protocol.Epoch, error) {
	c := call.client
	raised, err := c.Catalog.RaiseEpoch(ctx, call.gate.Name, meta.Raise{
		Nonce:       c.Catalog.Nonce(),
		Opener:      c.Config.Opener + " (delete)",
		Maintenance: maintenance,
		Admit:       call.gate.Decide,
		Known:       known,
	})
	if err != nil {
		return 0, err
	}
	rec := &raised.Record

	// The fence precedes the tombstone, or an append could be acknowledged after the deletion.
	var members protocol.Ensemble
	if rec.Ensemble != "" {
		if members, err = c.Catalog.LoadEnsemble(ctx, rec.Ensemble); err != nil {
			return rec.Epoch, err
		}
		if err := c.fence(ctx, deleteOp, rec, members); err != nil {
			return rec.Epoch, err
		}
	}

	// The call must still own the log, because it has not fenced a writer with a later epoch.
	err = c.Catalog.DeleteAsDecided(ctx, call.gate, &raised)
	if errors.Is(err, meta.ErrFenced) {
		err = &failure.Error{Kind: failure.ErrUnavailable, Op: deleteOp, Log: rec.Name, Epoch: rec.Epoch,
			Retryable: true, Err: errOpenedMeanwhile}
	}
	if err != nil {
		return rec.Epoch, err
	}

	// The tombstone precedes Drop, or a crash in between would leave a log without its records.
	c.AskAll(ctx, members, func(i int) protocol.Request {
		return &protocol.Drop{Log: rec.ID, Epoch: rec.Epoch, Incarnation: members[i].Incarnation}
	})
	return rec.Epoch, nil
}

// IsDeleted implements btrlog.Client.IsDeleted.
func (c *Client) IsDeleted(ctx context.Context, id protocol.LogID) (bool, error) {
	const op = "look up"
	if c.Closed() {
		return false, failure.Closed(op, "")
	}
	ctx, done := c.StepsContext(ctx, op, "")
	defer done()
	deleted, err := c.Catalog.IsDeleted(ctx, id)
	return deleted, c.Finish(op, "", err)
}

// SweepTally is the inner form of btrlog.Remains.
type SweepTally = folders.Tally

// Sweep implements btrlog.Client.Sweep and, with forecast, btrlog.Client.ForecastSweep.
func (c *Client) Sweep(ctx context.Context, id protocol.LogID, forecast bool) (SweepTally, error) {
	op := fmt.Sprintf("sweep the objects of log %v", id)
	if c.Closed() {
		return SweepTally{}, failure.Closed(op, "")
	}
	ctx, done := timelimit.WithoutProgress(ctx, c.Config.Timeout, "the object store did not answer")
	defer done()
	sweeper := folders.New(c.Store, c.Catalog)
	if forecast {
		tally, err := sweeper.Forecast(ctx, id, nil)
		return tally, c.Finish(op, "", err)
	}
	tally, err := sweeper.Sweep(ctx, id, nil)
	return tally, c.Finish(op, "", err)
}
