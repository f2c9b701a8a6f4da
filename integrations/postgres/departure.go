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

// describeDeparture returns "" unless the server has left the log.
func (s *Snapshot) describeDeparture() string {
	d := s.end.MovedTo
	if d == (departure{}) {
		return ""
	}
	return fmt.Sprintf("the server was moved to log %q with the ID %s at %s, so log %q lacks its later commits",
		d.Log, d.LogID, d.Time.Format(time.RFC3339), s.info.Name)
}

// checkNotLeft refuses to make a primary from a log that its server has left.
func (s *Snapshot) checkNotLeft() error {
	if moved := s.describeDeparture(); moved != "" {
		return fmt.Errorf("%w: %s; use that log and its cluster, or restore the older state with --copy",
			ErrWrongServer, moved)
	}
	return nil
}

// checkDepartures returns ErrNotFinalized unless the cluster may record a departure. That needs the
// same format level as a declaration.
func checkDepartures(ctx context.Context, client *btrlog.Client, log string) error {
	return client.CheckDeclare(ctx, log, btrlog.Declaration{Needs: []btrlog.Ref{{Name: "*"}}})
}

// isContinuedBy reports whether a server, whose timeline the log accepts, has all of the log's WAL.
// One that lacks some is no reason to distrust the log.
func (s *Snapshot) isContinuedBy(server serverState) bool {
	timeline, end := s.End()
	return server.timeline > timeline || server.flushed >= end
}

// askFormerLog is for a server that has streamed to another log. It refuses one that this log has
// replaced, and finds out whether Init can record the departure. It learns nothing from a log that
// is in another cluster, has other keys, or is beyond its rights.
func (in *initializer) askFormerLog(ctx context.Context) error {
	in.leaves = in.former.LogID
	former, err := OpenSnapshot(ctx, in.client, in.former.Log)
	if err != nil || former.info.ID.String() != in.former.LogID {
		return ctx.Err()
	}
	server, err := in.conn.identify(ctx)
	if err != nil {
		return err
	}
	if timeline, _ := former.End(); server.timeline < max(timeline, former.end.Seal.Next) {
		return fmt.Errorf("%w: another server has replaced this one as the primary of log %q; stop it, and make it a "+
			"standby with pg_rewind; or, to keep it as a separate database, run "+
			"SELECT pg_drop_replication_slot('%s'), and then 'btrlog pg init' with a new --log and without --move",
			ErrDiverged, in.former.Log, in.former.Slot)
	}
	if !in.config.Move {
		return nil
	}
	if err := former.checkTimeline(ctx, in.conn, server); errors.Is(err, ErrDiverged) || !former.isContinuedBy(server) {
		in.leaves = ""
		return nil
	} else if err != nil {
		return err
	}
	if in.reachesFormer = former.permits(ctx, btrlog.RightAppend) == nil; !in.reachesFormer {
		return ctx.Err()
	}
	err = checkDepartures(ctx, former.client, in.former.Log)
	if errors.Is(err, btrlog.ErrNotFinalized) {
		return fmt.Errorf("a restore from log %q would not know that the server has left it: %w; "+
			"or move the log itself with 'btrlog log copy --delete-source'", in.former.Log, err)
	}
	return err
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
	if r.binding == nil || !r.binding.isLeft() || known.LogID == r.binding.rival.LogID ||
		!r.log.isContinuedBy(r.server) {
		return known
	}
	if err := checkDepartures(ctx, r.log.client, r.config.Log); err != nil {
		r.warn("cannot record that the server has left this log; delete the log, or restore from it only with --copy",
			"error", err)
		return known
	}
	return departureTo(r.binding.rival)
}
