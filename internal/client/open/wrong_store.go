package open

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// fencedElsewhere detects an open that was fenced because the nodes use a different object store.
//
// Usually an open is fenced by a newer open. The metadata then shows the new owner, because nodes
// promise an epoch only after the compare-and-swap has recorded it. If the metadata still names
// this open, the nodes found the higher epoch in another store. In that case fencedElsewhere
// returns ErrNotOnRecord.
func (c *Client) fencedElsewhere(ctx context.Context, rec *meta.LogRecord, err error) error {
	if !errors.Is(err, protocol.ErrFenced) {
		return err
	}
	now, e := c.Catalog.Load(ctx, rec.Name)
	if e != nil || now.Record.Owner() != rec.Owner() {
		return err
	}
	return fmt.Errorf("%w: %s, but in this client's store the log's record is at epoch %d. If that store is a copy, "+
		"give the copy log nodes of its own; otherwise give client and nodes the same store and root",
		protocol.ErrNotOnRecord, strings.TrimPrefix(err.Error(), protocol.ErrFenced.Error()+": "), rec.Epoch)
}
