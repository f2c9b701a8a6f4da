package clustercmd

import (
	"context"
	"errors"
	"fmt"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli/admin"
	"github.com/btrlog/btrlog/own"
)

// copiesNotice is given to everybody, because a mirror only reads its source, and leaves no trace
// there.
const copiesNotice = "If a mirror copies these logs to a second region, the copies may have records that the " +
	"bucket lacks. To see that, add --copies with that cluster's context."

// checkCopyHasNoMore refuses to give up records as lost that the log's copy still has.
func (r *restorer) checkCopyHasNoMore(ctx context.Context, log btrlog.LogInfo) error {
	if r.copies == nil {
		return nil
	}
	archived, err := admin.SafeInBucket(ctx, r.client, log.Name)
	if err != nil {
		return err
	}
	copied, err := r.copiedBeyond(ctx, log, archived)
	if err != nil || copied == 0 {
		return err
	}
	return fmt.Errorf("it is unchanged, because its copy in %s has more, up to LSN %d; 'btrlog mirror promote' "+
		"keeps those records in the log. To restore it without them, leave --copies out", r.copiesIn, copied)
}

// copiedBeyond returns the last record of a log's copy, if that lies above the given LSN.
func (r *restorer) copiedBeyond(ctx context.Context, log btrlog.LogInfo, lsn btrlog.LSN) (btrlog.LSN, error) {
	if r.copies == nil {
		return 0, nil
	}
	reader, err := r.copies.AcceptingLag().OpenReader(ctx, log.Name)
	if errors.Is(err, btrlog.ErrNotFound) || err == nil && reader.ID() != log.ID {
		return 0, nil
	}
	var tail btrlog.LSN
	if err == nil {
		tail, err = own.Tail(ctx, reader)
	}
	var undecided *btrlog.Error
	if errors.Is(err, btrlog.ErrUndecided) && errors.As(err, &undecided) {
		tail = undecided.To
	} else if err != nil {
		return 0, fmt.Errorf("its copy in %s: %w", r.copiesIn, err)
	}
	if last := own.Surviving(reader.Info(), tail); last > lsn {
		return last, nil
	}
	return 0, nil
}
