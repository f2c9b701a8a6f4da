package postgres

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/btrlog/btrlog"
)

// A log whose server has moved to another one looks like the log of a dead primary, but lacks the
// later commits. So its catalog records the departure. Init writes that if it can open the former
// log. Otherwise that log's receivers do, which learn of the move from the binding.

// departure says to which log the server has moved.
type departure struct {
	Log   string    `json:"log"`
	LogID string    `json:"log_id"`
	Time  time.Time `json:"time"` // when it was recorded
}

func departureTo(b binding) departure {
	return departure{Log: b.Log, LogID: b.LogID, Time: time.Now().UTC().Truncate(time.Second)}
}

// checkNotLeft refuses to make a primary from a log that its server has left.
func (s *Snapshot) checkNotLeft() error {
	d := s.end.MovedTo
	if d == (departure{}) {
		return nil
	}
	return fmt.Errorf("%w: the server was moved to log %q with the ID %s at %s, so log %q lacks its later commits; "+
		"use that log and its cluster, or restore the older state with --copy",
		ErrWrongServer, d.Log, d.LogID, d.Time.Format(time.RFC3339), s.info.Name)
}

// checkDepartures returns ErrNotFinalized unless the cluster may record a departure. That needs the
// same format level as a declaration.
func checkDepartures(ctx context.Context, client *btrlog.Client, log string) error {
	return client.CheckDeclare(ctx, log, btrlog.Declaration{Needs: []btrlog.Ref{{Name: "*"}}})
}

// findFormerLog looks whether Init can record the departure. It cannot if the former log is in
// another cluster, has other keys, or is beyond its rights.
func (in *initializer) findFormerLog(ctx context.Context) (found bool, _ error) {
	if in.leaves == "" {
		return false, nil
	}
	former, err := OpenSnapshot(ctx, in.client, in.former.Log)
	if err != nil || former.info.ID.String() != in.leaves || former.permits(ctx, btrlog.RightAppend) != nil {
		return false, ctx.Err()
	}
	if err := checkDepartures(ctx, former.client, in.former.Log); errors.Is(err, btrlog.ErrNotFinalized) {
		return false, fmt.Errorf("a restore from log %q would not know that the server has left it: %w; "+
			"or move the log itself with 'btrlog log copy --delete-source'", in.former.Log, err)
	} else if err != nil {
		return false, err
	}
	return true, nil
}

func (in *initializer) recordDeparture(ctx context.Context, to binding) error {
	_, err := amendCatalog(ctx, in.client, in.former.Log, func(_ *Snapshot, next *catalog) error {
		next.MovedTo = departureTo(to)
		return nil
	})
	return err
}

// departure returns what a receiver must record after the binding has refused it.
func (r *resumption) departure(ctx context.Context) departure {
	known := r.log.end.MovedTo
	if r.binding == nil || r.binding.rival.From != r.binding.wanted.LogID || known.LogID == r.binding.rival.LogID {
		return known
	}
	if err := checkDepartures(ctx, r.log.client, r.config.Log); err != nil {
		r.warn("cannot record that the server has left this log; delete the log, or restore from it only with --copy",
			"error", err)
		return known
	}
	return departureTo(r.binding.rival)
}
