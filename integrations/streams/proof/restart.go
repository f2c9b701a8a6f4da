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
func (s *Signer) restart(ctx context.Context) error {
	first, err := s.behindGap(ctx)
	if err != nil || first == s.tree.Last+1 { // there is no gap
		return err
	}
	return s.restartAt(ctx, s.Kept, first)
}

// restartAt ends the present tree with its signed checkpoint, if it has one, and begins an empty
// tree at an LSN.
func (s *Signer) restartAt(ctx context.Context, signed []byte, first btrlog.LSN) (err error) {
	// The old checkpoint first, or nothing would lead to the tiles at the old tree's edge.
	if signed != nil {
		if err := s.end(ctx, signed); err != nil {
			return err
		}
	}
	c := Checkpoint{Log: s.tree.Log, ID: s.tree.ID, First: first, Last: first - 1}
	if c.Root, err = tlog.TreeHash(0, nil); err != nil {
		return err
	}
	s.tree = newTree(ctx, s.tree.folder, c)
	return s.publish(ctx, c)
}

// behindRollback returns the LSN after the first accepted gap that lies behind all that s.Kept has
// signed, or 0. A tree that begins there cannot contradict the kept one.
func (s *Signer) behindRollback(log btrlog.LogInfo, keys []string) btrlog.LSN {
	kept, err := Open(s.Kept, keys...)
	if err != nil || !s.CrossGaps || kept.ID != log.ID {
		return 0
	}
	for _, lost := range log.Lost {
		if lost.Skipped && lost.To >= max(kept.First, kept.Last) {
			return lost.To + 1
		}
	}
	return 0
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
func (s *Signer) end(ctx context.Context, signed []byte) error {
	t := s.tree
	stored, version, err := t.read(ctx, t.own(checkpointName))
	if err == nil {
		if c, invalid := Parse(stored); invalid == nil && c.Last >= t.Last {
			return nil
		}
	} else if !errors.Is(err, objstore.ErrNotFound) {
		return err
	}
	_, err = t.Swap(ctx, t.own(checkpointName), signed, version)
	if errors.Is(err, objstore.ErrPrecondition) {
		return fmt.Errorf("%w: another signer has ended the tree", export.ErrRetry)
	}
	return err
}
