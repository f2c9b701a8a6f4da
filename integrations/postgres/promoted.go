package postgres

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// A server may have been promoted without Promote, as under 'patronictl pause'. Its commits then
// wait, because the receivers stay with the old primary for as long as that one lives.

// adopt makes a candidate that is a primary already the log's primary, if that loses no commit.
func (p *promoter) adopt(ctx context.Context, s *Snapshot, peers <-chan []peer) (Promotion, error) {
	c := p.candidate
	decide := func(s *Snapshot) (Seal, error) { return p.decidePromoted(ctx, s) }
	seal, err := decide(s)
	if err != nil || seal == s.end.Seal {
		return Promotion{Primary: true}, err
	}

	if err := p.checkCandidate(ctx, s, peers); err != nil {
		return Promotion{}, err
	}
	if err := p.prepareSeal(ctx, s); err != nil {
		return Promotion{}, err
	}
	if s, err = commitSeal(ctx, s.client, p.Log, decide); err != nil {
		return Promotion{}, err
	}
	return Promotion{Primary: true, Seal: s.end.Seal, From: c.replayed, Replayed: c.replayed}, nil
}

// decidePromoted returns the seal that the log should have. That is its present one, or none, if
// the old primary is shut out already.
func (p *promoter) decidePromoted(ctx context.Context, s *Snapshot) (Seal, error) {
	server := p.candidate.state
	timeline, end := s.End()
	old, sealed := s.Seal()

	err := s.checkTimeline(ctx, p.candidate.conn, server)
	if errors.Is(err, errAbandonsCommits) {
		// The usual advice would replace a primary that has every commit.
		if alive, _ := s.Receiving(ctx); alive { // Without an answer, that advice stands.
			return Seal{}, fmt.Errorf("%w: it was promoted to timeline %d without this command, while the primary "+
				"of timeline %d went on, and so it lacks commits; that primary is alive, so keep it, and replace this "+
				"server by a new standby with 'patronictl reinit' or 'btrlog pg restore --standby'; then fail over "+
				"with this command", ErrDiverged, server.timeline, timeline)
		}
	}
	if err != nil || sealed || timeline == server.timeline {
		return old, err
	}
	return Seal{
		Timeline:  timeline,
		End:       end,
		Candidate: p.Candidate,
		Next:      server.timeline,
		Time:      time.Now().UTC().Truncate(time.Second),
	}, nil
}

// forkError is the ErrDiverged of a timeline that lacks commits of the log.
type forkError struct{ error }

var errAbandonsCommits = errors.New("the timeline abandons commits")

func (e forkError) Unwrap() []error { return []error{e.error, errAbandonsCommits} }
