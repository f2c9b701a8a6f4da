package meta

import (
	"context"
	"fmt"

	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// A node that has as many logs as it may says so by a marker beside its record. A field in the
// record would lock earlier releases out of every log. And whoever places a log lists the nodes
// anyway, so the marker costs no request. Its key sorts before the record's.

const fullSuffix = ".full"

// MarkFull sets or removes a node's marker; see NodeRecord.AtLimit. Errors: ErrInvalid below format
// level 4, ErrUnavailable.
func (c *Catalog) MarkFull(ctx context.Context, id protocol.NodeID, full bool) error {
	w := nodeOperation("mark", id)
	key := c.cfg.Root + nodeDir + string(id) + fullSuffix
	var err error
	switch {
	case !full:
		err = c.store.Delete(ctx, key)
	case !c.reached(ctx, release.Level4):
		return w.err(ErrInvalid, fmt.Errorf("the limit of logs needs format level %d: upgrade all nodes, then run "+
			"'btrlog cluster finalize'", release.Level4))
	default:
		_, err = c.store.Put(ctx, key, []byte("full\n"), nil, objstore.Always())
	}
	if err != nil {
		return w.err(ErrUnavailable, err)
	}
	return nil
}
