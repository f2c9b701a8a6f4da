package proof

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/own"
)

// Format lets package own verify that a log's tree is complete. It checks no signature; see
// [Audit]. A copy of the log gets no tree, because a checkpoint names the log's ID.
func Format() own.Format { return own.Format{Folder: Folder, Verify: verifyTree} }

func verifyTree(ctx context.Context, s own.Site, deep bool) error {
	err := readTree(ctx, s, deep)
	if errors.Is(err, ErrMismatch) {
		return fmt.Errorf("%w: %w", objstore.ErrDamaged, err)
	}
	return err
}

// readTree reads the right edge of the newest tree or, with deep, a leaf of each tile.
func readTree(ctx context.Context, s own.Site, deep bool) error {
	signed, err := Latest(ctx, s.Client, s.Info.ID)
	if err != nil {
		return err
	}
	c, err := Parse(signed)
	if err != nil {
		return err
	}
	t, err := treeFor(ctx, s.Client, c)
	for leaf := int64(0); deep && err == nil && leaf < c.size(); leaf += 1 << tileHeight {
		_, err = t.ReadHashes([]int64{tlog.StoredHashIndex(0, leaf)})
	}
	return err
}
