package postgres

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
)

// A server that replaces the primary must be the only one, and must have all of the log. Restore
// checks the first before it writes anything. The old primary may come back later, and the server
// may be started days later, so GetWAL checks both at the last moment before the promotion. It
// then seals the timeline, so that the old primary stays out.

// ErrPrimaryAlive means that a restore would leave two primaries.
var ErrPrimaryAlive = errors.New("the old primary is still streaming to a receiver")

const (
	// justHeard is the silence below which a receiver is streaming. It allows for late heartbeats.
	justHeard = 5 * tickEvery
	// silencePatience ends the wait for a silence that neither ends nor grows.
	silencePatience = 30 * time.Second
)

// primaryIsAlive waits until a primary that has just died is known to be silent. A receiver sends
// heartbeats for as long as its primary answers, even if that is idle. The silence must outlast a
// takeover between two receivers.
func (s *Snapshot) primaryIsAlive(ctx context.Context) (bool, error) {
	if !s.archiveOnly {
		return keepsWriting(ctx, s.reader)
	}
	// The nodes are said to be lost, so only their answer counts, and not their failure.
	brief, cancel := context.WithTimeout(ctx, 2*lifeWatch)
	defer cancel()
	reader, err := s.client.OpenReader(brief, s.info.Name)
	if err != nil {
		return false, ctx.Err()
	}
	alive, _ := keepsWriting(brief, reader)
	return alive, ctx.Err()
}

func keepsWriting(ctx context.Context, reader *btrlog.Reader) (bool, error) {
	began := time.Now()
	silent, err := own.AwaitSilence(ctx, reader, lifeWatch, func(silence time.Duration) bool {
		waited := time.Since(began)
		return waited < lifeWatch || silence >= justHeard && waited < silencePatience
	})
	return err == nil && !silent, err
}

// checkPrimaryGone refuses a restore that would start a second primary.
func (s *Snapshot) checkPrimaryGone(ctx context.Context) error {
	if alive, err := s.primaryIsAlive(ctx); err != nil || !alive {
		return err
	}
	return fmt.Errorf("%w, so the restored server would lack its later commits; "+
		"to replace it, stop it first; to run a server beside it, add --copy or --standby", ErrPrimaryAlive)
}

// checkReplacement refuses a restore that could not end the old primary.
func (s *Snapshot) checkReplacement(ctx context.Context) error {
	if err := s.checkNotLeft(); err != nil {
		return err
	}
	if !s.archiveOnly {
		if err := s.permits(ctx, btrlog.RightAppend); err != nil {
			return fmt.Errorf("%w; the restored server must seal the old primary out, so use the receivers' "+
				"credentials, or add --copy or --standby", err)
		}
	}
	return s.checkPrimaryGone(ctx)
}

// replacePrimary runs when a recovery of a timeline has ended, and the server has found the free
// timeline number next. It has not yet changed its history, so it recovers further if it is stopped
// and started again. The directory wal is its pg_wal.
func (s *Snapshot) replacePrimary(ctx context.Context, replaces, next Timeline, wal string) error {
	if !s.archiveOnly {
		alive, err := s.primaryIsAlive(ctx)
		if alive {
			return fmt.Errorf("%w, so this server must not open; stop that primary, and start this server again; "+
				"or keep that primary, and restore with --copy or --standby", ErrPrimaryAlive)
		} else if err != nil {
			return err
		}
		// The primary may have committed more before it fell silent.
		if s, err = OpenSnapshot(ctx, s.client, s.info.Name); err != nil {
			return err
		}
	}
	// Without the nodes, or with a log that is cut, no receiver can confirm a commit either.
	if err := s.checkRecovered(ctx, replaces, wal); err != nil || s.archiveOnly || s.Cut() != nil {
		return err
	}
	host, _ := os.Hostname() // The word alone is a name too.
	_, err := commitSeal(ctx, s.client, s.info.Name, func(s *Snapshot) (Seal, error) {
		if s.NextTimeline() > next {
			return Seal{}, fmt.Errorf("%w: another server has just taken timeline %d; keep that one, or stop it "+
				"and start this server again", ErrSealed, next)
		}
		timeline, end := s.End()
		seal := Seal{timeline, end, host + ":restored", next, time.Now().UTC().Truncate(time.Second)}
		return seal, s.checkRecovered(ctx, replaces, wal)
	})
	if err != nil {
		return fmt.Errorf("this server must not open before it has sealed the old primary out: %w", err)
	}
	return nil
}

// checkRecovered returns an error unless a server has fetched the end of the log.
func (s *Snapshot) checkRecovered(ctx context.Context, replaces Timeline, wal string) error {
	if err := s.checkNotLeft(); err != nil {
		return err
	}
	timeline, end := s.End()
	if timeline != replaces {
		return fmt.Errorf("%w: this server was restored to replace the primary of timeline %d, but the log has "+
			"gone on to timeline %d; restore again, into a new directory", ErrDiverged, replaces, timeline)
	}
	last := Span{timeline, s.Identity().SegmentStart(end - 1), end}
	if fetched, err := s.isIn(ctx, last, wal); err != nil || fetched {
		return err
	}
	return fmt.Errorf("recovery has ended before the log's end at %v, so this server must not open; "+
		"start it again, and if it stops at the same place, look for the cause in the lines above", end)
}

// isIn reports whether a directory has a segment that starts with the given WAL. The file may be
// named after an ancestor of the span's timeline.
func (s *Snapshot) isIn(ctx context.Context, span Span, dir string) (bool, error) {
	want := sha256.New()
	if err := s.ReadWAL(ctx, span, want); err != nil {
		return false, err
	}
	for _, name := range namesIn(dir) {
		if segment, ok := s.Identity().segmentSpan(name); !ok || segment.Start != span.Start {
			continue
		}
		f, err := os.Open(filepath.Join(dir, name))
		if err != nil {
			return false, err
		}
		got := sha256.New()
		_, err = io.Copy(got, io.LimitReader(f, int64(span.End-span.Start)))
		if err := errors.Join(err, f.Close()); err != nil {
			return false, err
		}
		if bytes.Equal(got.Sum(nil), want.Sum(nil)) {
			return true, nil
		}
	}
	return false, nil
}
