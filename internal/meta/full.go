package meta

import (
	"context"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// A node that has as many logs as it may says so by a marker beside its record. Whoever places a
// log lists the nodes anyway, so the marker costs no request. Its key sorts before the record's.

const fullSuffix = ".full"

// MarkFull sets or removes a node's marker; see NodeRecord.AtLimit. Errors: ErrUnavailable.
func (c *Catalog) MarkFull(ctx context.Context, id protocol.NodeID, full bool) error {
	w := nodeOperation("mark", id)
	key := c.cfg.Root + nodeDir + string(id) + fullSuffix
	var err error
	if full {
		_, err = c.store.Put(ctx, key, []byte("full\n"), nil, objstore.Always())
	} else {
		err = c.store.Delete(ctx, key)
	}
	if err != nil {
		return w.err(ErrUnavailable, err)
	}
	return nil
}
