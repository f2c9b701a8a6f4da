package partition

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/batch"
	"github.com/btrlog/btrlog/integrations/kafka/internal/table"
	"github.com/btrlog/btrlog/own"
)

// An operator may give up records of a partition's log. The batches that are left keep their
// offsets, and consumers pass the others as if they were compacted. If the last records are gone,
// nobody knows which offsets they had, and consumers may have read them. The offsets then jump.

// leastJump exceeds what a partition can have taken since its last surviving batch.
const leastJump = 1_000_000_000_000

// jumpTarget returns the first offset after a loss. It follows the clock too, because the log may
// have lost an earlier jump. The result stays below 2⁵³, which any client can count to.
func jumpTarget(end int64, now time.Time) int64 { return max(end+leastJump, now.UnixMicro()) }

// Skipped returns the offsets that Open has passed because of a loss, or two zeros.
func (p *Partition) Skipped() (first, last int64) { return p.skipped[0], p.skipped[1] }

// recoverLoss replays the log from the last state that is left, and commits the jump. A loss that
// nobody has accepted stays an error.
func (p *Partition) recoverLoss(ctx context.Context) error {
	info, err := p.client.Info(ctx, p.reader.Name())
	if err != nil {
		return err
	}
	p.stateAt, err = lastWholeState(ctx, p.reader, info, p.last)
	if err != nil {
		return err
	}

	// The first replay has stopped at the loss, and may have applied some entries.
	p.state = state{}
	p.recent = nil
	p.savedAborts = 0
	records := crossing(p.reader).Scan(ctx, p.stateAt, p.last)
	if err := p.replay(entries(p.stateAt, records)); err != nil {
		return err
	}

	return p.jump(ctx)
}

// crossing returns a reader that passes accepted losses. The function entries sees them in the
// LSNs.
func crossing(r *btrlog.Reader) *btrlog.Reader {
	return r.CrossingGaps(func(btrlog.LostRange) error { return nil })
}

// lastWholeState returns where a replay up to an LSN must begin.
func lastWholeState(ctx context.Context, r *btrlog.Reader, info btrlog.LogInfo, last btrlog.LSN) (btrlog.LSN, error) {
	for {
		last = own.Surviving(info, last)
		if last == 0 {
			return 1, nil
		}
		h, err := readHead(ctx, r, last)
		if err != nil {
			return 0, err
		}
		// A state is whole if its last part is there and no gap lies before that.
		first, err := readHead(ctx, r, h.state)
		if err != nil && !errors.Is(err, btrlog.ErrDataLoss) {
			return 0, err
		}
		end := h.state + btrlog.LSN(max(first.count, 1)) - 1
		i := slices.IndexFunc(info.Lost, func(l btrlog.LostRange) bool { return l.From <= end && l.To >= h.state })
		if i < 0 || h.state == 1 {
			return h.state, nil // if the state is missing all the same, the replay says so
		}
		last = info.Lost[i].From - 1
	}
}

// jump commits a batch without records just before the next offset, so that consumers reach the end
// of the partition. The state behind it spares the next open this recovery.
func (p *Partition) jump(ctx context.Context) error {
	known := p.state.End
	p.state.End = max(known, p.End()) // a batch that has lost its beginning may have set the position
	b := batch.Placeholder()
	b.Place(jumpTarget(p.state.End, time.Now())-1, p.Epoch)
	first, err := p.write(ctx, kindBatch, b, nil, b.End())
	if err != nil {
		return err
	}
	p.note(b, tail{}, first, 0)

	// The gap is noted before the state is saved, because the next open begins there and no longer
	// meets the loss.
	p.noteGap(known, b.Base())
	if err := p.save(ctx, &p.state); err != nil {
		return err
	}
	p.skipped = [2]int64{known, b.Base()}

	return p.writer.Sync(ctx, p.last)
}

// explainMissing returns nil if an accepted loss may have taken the offsets before the batch at an
// LSN.
func (p *Partition) explainMissing(ctx context.Context, lsn btrlog.LSN) error {
	info, err := p.client.Info(ctx, p.reader.Name())
	if err != nil || len(info.Lost) > 0 && info.Lost[0].To < lsn {
		return err
	}
	// A trim takes the note of a loss too. The batch is then the first that the log has.
	first, err := p.seek(ctx, p.view().inLog())
	if err != nil || first == lsn && info.TrimBefore > 1 {
		return err
	}
	return table.Foreign(lsn)
}
