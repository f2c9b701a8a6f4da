package takeover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// DeleteOp names a deletion in errors.
const DeleteOp = "delete"

var errOpenedMeanwhile = errors.New("the log was opened meanwhile")

// Deletion is the intent to delete a log.
type Deletion struct {
	// Destruction may lack the id. The deletion then takes the log that has the name when it
	// begins.
	meta.Destruction
	// Unchanged refuses the deletion if an open has completed after the epoch Opened. An open that
	// is still under way has committed nothing, and the deletion fences it.
	Unchanged bool
	Opened    protocol.Epoch
}

// deleter carries out one Deletion.
type deleter struct {
	*Client
	request Deletion
	gate    meta.Destruction
	// reclaimed has the epochs with which the writer has taken its log back from this deletion.
	reclaimed []protocol.Epoch
}

// CheckDelete finds what would refuse the deletion, and fences nobody.
func (c *Client) CheckDelete(ctx context.Context, request Deletion) (*meta.LogRecord, error) {
	log, err := (&deleter{Client: c, request: request}).check(ctx)
	return &log.Record, err
}

// Delete fences the writer as maintenance does. The gate may yet refuse the tombstone, or this
// process may die, and the writer then takes its log back (P16). A busy writer may do that before
// the tombstone is written. If it does so every time, the last attempt ends it for good.
func (c *Client) Delete(ctx context.Context, request Deletion) error {
	d := &deleter{Client: c, request: request}
	log, err := d.check(ctx)
	if err != nil {
		return err
	}
	if !canFenceGently(&log.Record) {
		return d.lastAttempt(ctx, &log)
	}

	for range gentleAttempts {
		epoch, err := d.attempt(ctx, &log, true)
		if !errors.Is(err, errOpenedMeanwhile) {
			return err
		}
		now, unread := c.catalog.Load(ctx, request.Name)
		if unread != nil || now.Record.Epoch != epoch+1 || now.Record.Purpose() != meta.ForReopen {
			return err
		}
		log = now
		d.reclaimed = append(d.reclaimed, now.Record.Epoch)
	}
	return d.lastAttempt(ctx, &log)
}

// lastAttempt ends the writer, even if the gate then refuses the tombstone.
func (d *deleter) lastAttempt(ctx context.Context, known *meta.Log) error {
	epoch, err := d.attempt(ctx, known, false)
	if epoch == 0 {
		return err
	}
	return failure.AfterFence(err)
}

func (d *deleter) check(ctx context.Context) (meta.Log, error) {
	log, err := d.catalog.Load(ctx, d.request.Name)
	if err != nil {
		return log, err
	}
	d.gate = d.request.Destruction
	d.gate.Act = meta.Delete
	d.gate.Reason = d.reason
	if d.gate.ID == 0 {
		d.gate.ID = log.Record.ID
	}
	return log, d.gate.Decide(&log.Record)
}

func (d *deleter) reason(rec *meta.LogRecord) error {
	r := &d.request
	opened := rec.History.Last().Epoch
	if r.Unchanged && opened != r.Opened && !slices.Contains(d.reclaimed, opened) {
		return &failure.Error{Kind: failure.ErrFenced, Op: DeleteOp, Log: r.Name,
			Err: errors.New("it was opened meanwhile, by " + rec.LastUser().Opener)}
	}
	if r.Reason == nil {
		return nil
	}
	return r.Reason(rec)
}

// attempt fences the writer and writes the tombstone. It returns its epoch, or zero if it got none.
func (d *deleter) attempt(ctx context.Context, known *meta.Log, gently bool) (protocol.Epoch, error) {
	raised, err := d.catalog.RaiseEpoch(ctx, d.gate.Name, meta.Raise{
		Nonce:       d.catalog.Nonce(),
		Opener:      d.opener + " (delete)",
		Maintenance: gently,
		Admit:       d.gate.Decide,
		Known:       known,
	})
	if err != nil {
		return 0, err
	}
	rec := &raised.Record

	// The fence precedes the tombstone, or an append could be acknowledged after the deletion.
	var members protocol.Ensemble
	if rec.Ensemble != "" {
		if members, err = d.catalog.LoadEnsemble(ctx, rec.Ensemble); err != nil {
			return rec.Epoch, err
		}
		if err := d.fence(ctx, rec, members); err != nil {
			return rec.Epoch, err
		}
	}

	// The deletion must still own the log, because it has not fenced a writer with a later epoch.
	err = d.catalog.DeleteAsDecided(ctx, d.gate, &raised)
	if errors.Is(err, meta.ErrFenced) {
		err = openedMeanwhile(rec.Name, rec.Epoch)
	}
	if err != nil {
		return rec.Epoch, err
	}

	// The tombstone precedes Drop, or a crash in between would leave a log without its records.
	d.host.Ask(ctx, members, func(i int) protocol.Request {
		return &protocol.Drop{Log: rec.ID, Epoch: rec.Epoch, Incarnation: members[i].Incarnation}
	})
	return rec.Epoch, nil
}

func openedMeanwhile(name string, epoch protocol.Epoch) error {
	return &failure.Error{Kind: failure.ErrUnavailable, Op: DeleteOp, Log: name, Epoch: epoch, Retryable: true,
		Err: errOpenedMeanwhile}
}

const fencePause = 50 * time.Millisecond

// fence waits until a read quorum of the recorded nodes has promised rec.Epoch.
func (d *deleter) fence(ctx context.Context, rec *meta.LogRecord, members protocol.Ensemble) error {
	need := len(members) - rec.Options.Qw + 1
	votes := promises{members: members}
	for {
		fenced, elsewhere := votes.count(d.host.Ask(ctx, members, func(i int) protocol.Request {
			if votes.given.Has(i) {
				return nil
			}
			return openOf(rec)
		}))
		missing, replaced := votes.absent()
		given := len(members) - len(missing)
		if given >= need {
			return nil
		}

		// Do not trust one node's reply without checking the metadata (LY2). If the metadata cannot
		// be read, the next round tries again.
		if fenced > 0 {
			now, err := d.catalog.OnRecord(ctx, protocol.Lookup{Log: rec.ID, Name: rec.Name})
			if err == nil && now.Epoch > rec.Epoch || len(members)-fenced < need {
				return openedMeanwhile(rec.Name, max(now.Epoch, rec.Epoch))
			}
		}
		if len(members)-elsewhere < need {
			return &failure.Error{Kind: failure.ErrInvalid, Op: DeleteOp, Log: rec.Name, Epoch: rec.Epoch,
				Err: protocol.ErrNotOnRecord}
		}
		if d.host.Sleep(ctx, fencePause) != nil {
			return &failure.Error{Kind: failure.ErrUnavailable, Op: DeleteOp, Log: rec.Name, Epoch: rec.Epoch,
				Retryable: true, Missing: missing, Replaced: replaced,
				Err: fmt.Errorf("%d of %d nodes promised, %d are needed", given, len(members), need)}
		}
	}
}

// promises collects the replies to a deletion's fence, over all its rounds.
type promises struct {
	members  protocol.Ensemble
	given    protocol.Members
	replaced protocol.Members // the last reply came from another disk
}

// count adds one round. It returns how many nodes know a later epoch, and how many another store.
func (p *promises) count(replies []protocol.Message) (fenced, elsewhere int) {
	for i, m := range replies {
		r, ok := m.(*protocol.OpenReply)
		if !ok {
			continue
		}
		isMember := r.Incarnation == p.members[i].Incarnation
		switch {
		case r.Status == protocol.StatusFenced:
			fenced++
		case r.Status == protocol.StatusNotOnRecord:
			elsewhere++
		case isMember && (r.Status == protocol.StatusOK || r.Status == protocol.StatusDeleted):
			p.given |= 1 << i
		}
		p.replaced &^= 1 << i
		if !isMember {
			p.replaced |= 1 << i
		}
	}
	return fenced, elsewhere
}

func (p *promises) absent() (missing, replaced []string) {
	for i, m := range p.members {
		if p.given.Has(i) {
			continue
		}
		missing = append(missing, string(m.Node))
		if p.replaced.Has(i) {
			replaced = append(replaced, string(m.Node))
		}
	}
	return missing, replaced
}
