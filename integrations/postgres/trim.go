package postgres

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
)

// TrimLimit says which WAL Trim may remove. Set exactly one field.
type TrimLimit struct {
	// Before keeps the segment that contains this LSN, and all later WAL.
	Before LSN
	// OlderThan keeps the WAL of this much time, from the start of a segment. It counts back from
	// the local time or the time of the log's last WAL, whichever is earlier.
	OlderThan time.Duration
}

// Trim removes old WAL, for users whose base backups come from another tool. It never removes WAL
// that a backup of TakeBackup needs, and reports whether such a backup has held it back.
//
// Trim first waits until the first WAL that stays is archived, as [AwaitArchived] does.
func Trim(ctx context.Context, client *btrlog.Client, log string, limit TrimLimit) (heldBack bool, err error) {
	s, position, heldBack, err := resolveLimit(ctx, client, log, limit)
	if err != nil || s == nil {
		return false, err
	}
	return heldBack, s.trimBefore(ctx, position)
}

// TrimPlan says what [Trim] would do.
type TrimPlan struct {
	// Records is the number of the log's records that would go. If it is zero, so is Keeps.
	Records uint64
	// Keeps is where the WAL would then begin, at the latest.
	Keeps LSN
	// HeldBack means that a backup of TakeBackup needs WAL that the limit would allow to go.
	HeldBack bool
}

// PlanTrim makes the checks of [Trim], and changes nothing.
func PlanTrim(ctx context.Context, client *btrlog.Client, log string, limit TrimLimit) (TrimPlan, error) {
	s, position, heldBack, err := resolveLimit(ctx, client, log, limit)
	if err != nil || s == nil {
		return TrimPlan{}, err
	}
	before, keeps, err := s.checkTrim(ctx, position)
	if err != nil || before == 0 {
		return TrimPlan{HeldBack: heldBack}, err
	}
	return TrimPlan{Records: uint64(before - s.info.TrimBefore), Keeps: keeps, HeldBack: heldBack}, nil
}

// resolveLimit returns the first position that must stay. For a log without WAL, s is nil.
func resolveLimit(
	ctx context.Context, client *btrlog.Client, log string, limit TrimLimit,
) (s *Snapshot, position btrlog.Position, heldBack bool, err error) {
	if (limit.Before == 0) == (limit.OlderThan == 0) || limit.OlderThan < 0 {
		return nil, 0, false, errors.New("a trim needs either an LSN or a positive age")
	}
	s, err = OpenSnapshot(ctx, client, log)
	if err != nil || s.end.endPosition() == 0 {
		return nil, 0, false, err
	}
	last := s.end.last()
	if limit.Before > last.End {
		return nil, 0, false, fmt.Errorf("log %q ends at %v, before %v; check that the LSN is from this server",
			log, last.End, limit.Before)
	}
	if limit.OlderThan != 0 {
		if limit.Before, err = s.sentAfter(ctx, s.present(time.Now()).Add(-limit.OlderThan)); err != nil {
			return nil, 0, false, err
		}
	}
	found, err := s.backupStore(DefaultPatience).takeInventory(ctx)
	if err != nil {
		return nil, 0, false, err
	}
	// A backup needs its WAL whether or not the index lists it.
	index := found.index
	index.Backups = found.all()

	// The caller's backup may be on any timeline that has WAL from that LSN.
	wanted := s.firstPosition(s.end.Extents, limit.Before)
	needed := s.neededBy(&index)
	return s, min(wanted, needed), needed < wanted, nil
}

// present returns the time from which ages count. Times in the log are on the server's clock. If
// this host's clock were ahead, everything would look old. The earlier clock errs towards keeping.
func (s *Snapshot) present(now time.Time) time.Time {
	if s.EndTime().Before(now) {
		return s.EndTime()
	}
	return now
}

// sentAfter returns the start of the first untrimmed chunk that the server sent after a time.
func (s *Snapshot) sentAfter(ctx context.Context, t time.Time) (LSN, error) {
	found := s.end.last().End
	for low, high := btrlog.Position(0), s.end.endPosition(); low < high; {
		middle := low + (high-low)/2
		switch c, err := s.chunkAt(ctx, middle); {
		case errors.Is(err, btrlog.ErrTrimmed), err == nil && !serverTime(c.sent).After(t):
			low = middle + 1
		case err != nil:
			return 0, err
		default:
			found = c.start
			high = middle
		}
	}
	return found, nil
}

// firstPosition returns where the given extents begin to hold the segment of an LSN, or later WAL.
// It is at most the position of the log's last byte.
func (s *Snapshot) firstPosition(extents []extent, lsn LSN) btrlog.Position {
	first := s.end.endPosition() - 1
	from := s.Identity().SegmentStart(lsn)
	for _, e := range extents {
		if e.End > from {
			first = min(first, e.position(max(from, e.Start)))
		}
	}
	return first
}

// neededBy returns the first position that the index needs. The snapshot must have been taken
// before the index was read. A backup that is not in the index yet then needs only WAL that is
// newer than the snapshot, or checks that its WAL is there.
func (s *Snapshot) neededBy(index *backupIndex) btrlog.Position {
	needed := s.end.endPosition() - 1
	for _, lease := range index.Running {
		needed = min(needed, lease.Position)
	}
	for _, b := range index.Backups {
		// Every timeline that descends from the backup comes later in the log. A timeline that the
		// snapshot does not know is later than all of it.
		if lineage, err := s.Lineage(b.Timeline); err == nil {
			needed = min(needed, s.firstPosition(s.end.along(lineage), b.Start))
		}
	}
	return needed
}

// trimUnheld is like trimBefore, but goes only as far as the log's holds allow.
func (s *Snapshot) trimUnheld(ctx context.Context, position btrlog.Position) error {
	_, err := own.Trim(ctx, walTrimmer{Snapshot: s, position: position}, unheld, nil)
	return err
}

// unheld is above all LSNs.
const unheld btrlog.LSN = math.MaxInt64

// walTrimmer is an own.Trimmer that keeps the WAL from a position on, and also the record at the
// LSN that it is given.
type walTrimmer struct {
	*Snapshot
	position btrlog.Position
}

func (t walTrimmer) Trim(ctx context.Context, held btrlog.LSN) error {
	if held == unheld {
		return t.trimBefore(ctx, t.position)
	}
	end, _, err := t.record(ctx, held)
	if err != nil || end == 0 {
		return err
	}
	return t.trimBefore(ctx, min(t.position, end-1))
}

func (s *Snapshot) trimBefore(ctx context.Context, position btrlog.Position) error {
	before, _, err := s.checkTrim(ctx, position)
	if err != nil || before == 0 {
		return err
	}
	// Otherwise the loss of all nodes would leave neither WAL nor a catalog.
	if err := s.awaitArchived(ctx, position); err != nil {
		return fmt.Errorf("nothing was trimmed: %w", err)
	}
	return asPostgres(s.client).TrimLog(ctx, s.info, before, btrlog.Terms{})
}

// checkTrim returns the first record that a position needs, and the start of its chunk. It returns
// zeros if no record lies before that, and an error if the log would refuse the trim.
func (s *Snapshot) checkTrim(ctx context.Context, position btrlog.Position) (before btrlog.LSN, keeps LSN, _ error) {
	// Keep the catalog of the first kept chunk, not just the latest one. If the nodes are lost, any
	// chunk may become the end of the log.
	first, err := s.chunkAt(ctx, position)
	if errors.Is(err, btrlog.ErrTrimmed) {
		return 0, 0, nil
	}
	if err != nil {
		return 0, 0, err
	}
	before = min(first.catalog, s.end.catalogAt)
	if before <= s.info.TrimBefore {
		return 0, 0, nil
	}
	return before, first.start, asPostgres(s.client).TrimLog(ctx, s.info, before, btrlog.Terms{DryRun: true})
}
