package partition

import (
	"context"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
)

// cleanup is what a committed state has made needless. It is carried out only when that state is
// archived. Until then, the loss of all nodes would bring back an earlier state, which needs the
// old records and chunks.
type cleanup struct {
	stateEnd   btrlog.LSN // the state's last record
	trimBefore btrlog.LSN
	chunks     []span     // those that the state names
	committed  btrlog.LSN // when the state was the latest; see deleteChunks
	hastened   bool       // its segment was ended early
}

// clean trims the log and deletes chunks, as far as archived states allow. It never waits for the
// archive, because one pass maintains all partitions. A later call finishes the work.
func (p *Partition) clean(ctx context.Context) error {
	// The waiting cleanup goes first, and is never replaced. In a busy partition, the latest state
	// may always be too new.
	if err := p.finishCleanup(ctx); err != nil || p.waiting != nil {
		return err
	}
	if err := p.planCleanup(ctx); err != nil {
		return err
	}
	return p.finishCleanup(ctx)
}

// planCleanup sets p.waiting if a cleanup is owed.
func (p *Partition) planCleanup(ctx context.Context) error {
	// In the turn, the view and the LSNs belong to the same state.
	if err := p.takeTurn(ctx); err != nil {
		return err
	}
	view := p.view()
	plan := cleanup{stateEnd: p.stateEnd, trimBefore: p.stateAt, chunks: view.Chunks, committed: p.last}
	p.unclean = p.unclean || p.changed
	p.changed = false
	ended := p.writer.Err() // a change may have ended it, and be in the log but not in the view
	p.endTurn()

	if ended != nil || !p.unclean {
		return ended
	}

	// deleteChunks needs a committed LSN. A successor could end below one in flight, and its new
	// chunks would then look old.
	if err := p.writer.Sync(ctx, plan.committed); err != nil {
		return err
	}

	if view.inLog() < view.End {
		firstNeeded, err := p.seek(ctx, view.inLog())
		if err != nil {
			return err
		}
		plan.trimBefore = min(plan.trimBefore, firstNeeded)
	}

	p.waiting = &plan
	p.unclean = false
	return nil
}

// finishCleanup carries out p.waiting if its state is archived.
func (p *Partition) finishCleanup(ctx context.Context) error {
	plan := p.waiting
	if plan == nil {
		return nil
	}
	if err := p.writer.Err(); err != nil {
		return err
	}

	archived, err := p.writer.Archived(ctx)
	if err != nil {
		return err
	}
	if archived < plan.stateEnd {
		if !plan.hastened {
			plan.hastened = p.writer.EndSegment()
		}
		return nil
	}

	p.waiting = nil
	err = p.deleteChunks(ctx, plan.chunks, plan.committed)
	var trimmed btrlog.LSN
	if err == nil {
		trimmed, err = own.Trim(ctx, p.writer, plan.trimBefore, nil)
	}

	held := max(trimmed, 1) < plan.trimBefore
	p.unclean = p.unclean || err != nil || held
	return err
}
