package mirror

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// This file finds out how a copy differs from its original.

// stuck is a state of a log that no retry changes. It needs an operator, or time.
type stuck struct{ why string }

func stuckf(format string, args ...any) error { return &stuck{why: fmt.Sprintf(format, args...)} }

func (s *stuck) Error() string { return s.why }

// Unwrap makes the error one of the client's kinds.
func (s *stuck) Unwrap() error { return btrlog.ErrInvalid }

func isStuck(err error) bool { return errors.As(err, new(*stuck)) }

var (
	errSurplus = stuckf("this side has records that the log's home has given up; " +
		"'btrlog mirror rejoin' saves them, and lets the mirror go on")
	errDiverged = stuckf("the copy is no prefix of the original, as after a restore without an accepted loss; " +
		"use 'btrlog log copy' to give the original a new id, or mirror it into a new cluster")
)

// explain says in words why a copy is broken.
func explain(b meta.Breakage) string {
	switch b {
	case meta.Seeding:
		return "the copy is being seeded"
	case meta.LostPlace:
		return "the original was trimmed before the mirror had copied it, so the copy is being seeded anew"
	case meta.Incomplete:
		return "the copy has lost or trimmed records that the original still has; it is whole again once the " +
			"original is trimmed past them, as after its next checkpoint"
	}
	return ""
}

// lastRecord returns the highest LSN in [from, to] that is a record of the log, or 0.
func lastRecord(log *meta.LogRecord, from, to protocol.LSN) protocol.LSN {
	for _, lost := range slices.Backward(log.Lost) {
		if lost.From <= to && to <= lost.To {
			to = lost.From - 1
		}
	}
	if to < max(from, log.TrimBefore) {
		return 0
	}
	return to
}

// surplus returns the first range in which a replica has records that its original has given up.
// The replica is a copy or a former home, and ends at the given LSN.
func surplus(original, replica *meta.LogRecord, end protocol.LSN) (protocol.Lost, bool) {
	role := original.Role
	ofEarlierTerm := replica.Role.Kind != meta.Copy || replica.Role.Term < role.Term
	if ofEarlierTerm && lastRecord(replica, role.Shared+1, end) != 0 {
		// The original may have trimmed its own record of that gap.
		return protocol.Lost{From: role.Shared + 1, To: max(end, max(role.Next, 1)-1), Skipped: true}, true
	}
	// Records in a mere hole stay, because the later ones build on them.
	var gap protocol.Lost
	var first protocol.Lost
	for _, lost := range slices.Backward(original.Lost) {
		if gap.From == lost.To+1 {
			gap.From = lost.From
		} else if lost.Skipped {
			gap = lost.Lost
		}
		if gap.From != 0 && lastRecord(replica, gap.From, min(gap.To, end)) != 0 {
			first = gap
		}
	}
	return first, first.From != 0
}

// lacks reports whether the original needs records that its copy can never get, because they lie
// below the copy's end.
func lacks(original, replica *meta.LogRecord) bool {
	needed := max(original.TrimBefore, original.Role.Trimmed)
	if lastRecord(original, needed, replica.TrimBefore-1) != 0 {
		return true
	}
	return slices.ContainsFunc(replica.Lost, func(lost meta.LostRange) bool {
		return lastRecord(original, max(needed, lost.From), lost.To) != 0
	})
}

// sameRecord checks that two readers have the same stored record at an LSN. A trim in between
// leaves nothing to compare.
func sameRecord(ctx context.Context, a, b *btrlog.Reader, lsn protocol.LSN) error {
	var found [2]btrlog.Record
	for i, reader := range []*btrlog.Reader{a, b} {
		for r, err := range reader.ScanStored(ctx, btrlog.LSN(lsn), btrlog.LSN(lsn)) {
			if errors.Is(err, btrlog.ErrTrimmed) || errors.Is(err, btrlog.ErrDataLoss) {
				return nil
			}
			if err != nil {
				return err
			}
			found[i] = btrlog.Record{Position: r.Position, Data: bytes.Clone(r.Data)}
		}
	}
	if found[0].Position != found[1].Position || !bytes.Equal(found[0].Data, found[1].Data) {
		return errDiverged
	}
	return nil
}
