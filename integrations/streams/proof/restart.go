package proof

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/export"
	"github.com/btrlog/btrlog/objstore"
)

// restart begins a new tree, if a gap follows the present one.
func (s *Signer) restart(ctx context.Context) (err error) {
	c := s.tree.Checkpoint
	if c.First, err = s.behindGap(ctx); err != nil {
		return err
	}
	if c.First == c.Last+1 { // there is no gap
		return nil
	}
	// The old checkpoint first, or nothing would lead to the tiles at the old tree's edge.
	if err := s.end(ctx); err != nil {
		return err
	}
	if c.Root, err = tlog.TreeHash(0, nil); err != nil {
		return err
	}
	c.Last = c.First - 1
	s.tree = newTree(ctx, s.tree.folder, c)
	return s.publish(ctx, c)
}

// behindGap returns the first LSN after the tree that is neither trimmed nor lost.
func (s *Signer) behindGap(ctx context.Context) (btrlog.LSN, error) {
	r, err := s.Client.OpenReader(ctx, s.tree.Log)
	if err != nil {
		return 0, err
	}
	for next := s.tree.Last + 1; ; {
		var failure error // of the scan's first step
		for _, failure = range r.ScanStored(ctx, next, 0) {
			break
		}
		gap, ok := errors.AsType[*btrlog.Error](failure)
		if !ok || !errors.Is(gap, btrlog.ErrTrimmed) && !errors.Is(gap, btrlog.ErrDataLoss) {
			return next, failure
		}
		next = max(next, gap.To) + 1
	}
}

// end stores the tree's last checkpoint beside its tiles. It never replaces a later one.
func (s *Signer) end(ctx context.Context) error {
	t := s.tree
	condition := objstore.IfAbsent()
	stored, info, err := t.read(ctx, t.own(checkpointName))
	if err == nil {
		if c, invalid := Parse(stored); invalid == nil && c.Last >= t.Last {
			return nil
		}
		condition = objstore.IfMatch(info.ETag)
	} else if !errors.Is(err, objstore.ErrNotFound) {
		return err
	}
	_, err = objstore.Write(ctx, t.store, t.prefix+t.own(checkpointName), s.Kept, nil, condition)
	if errors.Is(err, objstore.ErrPrecondition) {
		return fmt.Errorf("%w: another signer has ended the tree", export.ErrRetry)
	}
	return err
}
