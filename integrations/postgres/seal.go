package postgres

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
)

// Fencing alone does not end a primary, because receivers reopen a silent log. A seal does:
//
//  1. It is part of the catalog, so the log's own fencing orders it with all WAL and other seals.
//  2. While it is there, receivers refuse every server below its Next timeline. That covers the old
//     primary, and each candidate that a later seal has replaced.
//  3. It stays until the log has a later timeline. A new primary that was ahead of the log first
//     supplies the rest of the sealed timeline, and the old primary must not continue from there.
//  4. A catalog with a seal has a prefix of its own, so that a release without seals stops.

// Seal ends a timeline, in favor of one standby or restored server.
type Seal struct {
	// Timeline and End describe the log's last WAL at the time of the seal.
	Timeline Timeline `json:"timeline"`
	End      LSN      `json:"end"`
	// Candidate names that server, and Next is the timeline that its promotion will start.
	Candidate string    `json:"candidate"`
	Next      Timeline  `json:"next"`
	Time      time.Time `json:"time"`
}

// String describes the seal for use in a sentence.
func (s Seal) String() string {
	return fmt.Sprintf("timeline %d was sealed at %v for the candidate %q at %s",
		s.Timeline, s.End, s.Candidate, s.Time.Format(time.RFC3339))
}

// Seal returns the log's seal, if it is still waiting for a new primary.
func (s *Snapshot) Seal() (Seal, bool) { return s.end.Seal, s.end.Seal != Seal{} }

// checkSeal refuses a primary that a seal has excluded. An operator may still accept a replaced
// candidate, but never the sealed timeline.
func (r *resumption) checkSeal() error {
	seal := r.log.end.Seal
	timeline := r.server.timeline
	switch {
	case timeline >= seal.Next, timeline > seal.Timeline && timeline == r.config.AcceptTimeline:
		return nil
	case timeline > seal.Timeline:
		return fmt.Errorf("%w: it is on timeline %d, but %v, which starts timeline %d; "+
			"stop this server, and make it a standby of that one with pg_rewind", ErrDiverged, timeline, seal,
			seal.Next)
	}
	return fmt.Errorf("%w: %v; go on with that server, or if it is gone, run 'btrlog pg promote --replace %s' on "+
		"a standby, which may be this server after a restart with standby.signal",
		ErrDiverged, seal, ShellLine(seal.Candidate))
}

// commitSeal commits the seal that decide returns for the log's final state.
func commitSeal(
	ctx context.Context, client *btrlog.Client, log string, decide func(*Snapshot) (Seal, error),
) (*Snapshot, error) {
	return amendCatalog(ctx, client, log, func(s *Snapshot, next *catalog) (err error) {
		next.Seal, err = decide(s)
		return err
	})
}

// amendCatalog fences the log and commits a changed catalog. It starts again if a receiver or
// another command fences it in turn.
func amendCatalog(
	ctx context.Context, client *btrlog.Client, log string, amend func(*Snapshot, *catalog) error,
) (*Snapshot, error) {
	pauses := retry.Backoff{First: retryAfter, Longest: maxPause}
	for {
		s, err := tryAmend(ctx, client, log, amend)
		if !errors.Is(err, btrlog.ErrFenced) || retry.Sleep(ctx, rand.N(pauses.Next())) != nil {
			return s, err
		}
	}
}

func tryAmend(
	ctx context.Context, client *btrlog.Client, log string, amend func(*Snapshot, *catalog) error,
) (*Snapshot, error) {
	a, err := seize(ctx, client, log)
	if err != nil {
		return nil, err
	}
	defer closeWriter(a.writer)
	next := a.end.catalog
	if err := amend(&a.Snapshot, &next); err != nil {
		return nil, err
	}
	return &a.Snapshot, a.commitCatalog(ctx, next)
}

// seize fences the log's writer. Unlike a receiver, it accepts a retention limit, because a refusal
// would only hold up a failover.
func seize(ctx context.Context, client *btrlog.Client, log string) (*appender, error) {
	w, err := asPostgres(client).OpenWriter(ctx, log, btrlog.WriterOptions{WindowBytes: windowBytes})
	if err != nil {
		return nil, err
	}
	a, err := newAppender(ctx, client, w)
	if err != nil {
		closeWriter(w)
		return nil, err
	}
	return a, nil
}
