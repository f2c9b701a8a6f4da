package open

import (
	"context"
	"sync"

	"github.com/btrlog/btrlog/internal/meta"
)

// readAhead reads what an open needs after its epoch, while that epoch is being written. It changes
// nothing, and ignores errors, because the open then makes the same requests itself.
type readAhead struct {
	client *Client
	ctx    context.Context
	cancel context.CancelFunc
	once   sync.Once
	work   sync.WaitGroup

	nodes []meta.NodeRecord // for a log that has none yet
}

func (c *Client) newReadAhead(ctx context.Context) *readAhead {
	ctx, cancel := context.WithCancel(ctx)
	return &readAhead{client: c, ctx: ctx, cancel: cancel}
}

// begin takes the id of the log's ensemble, which is empty before its first open.
func (a *readAhead) begin(ensemble string) {
	a.once.Do(func() { a.work.Go(func() { a.read(ensemble) }) })
}

// read fills the caches of the catalog and the transport.
func (a *readAhead) read(ensemble string) {
	c := a.client
	if ensemble == "" {
		a.nodes, _ = c.NodeRecords(a.ctx)
		return
	}
	if members, err := c.Catalog.LoadEnsemble(a.ctx, ensemble); err == nil {
		c.Transport.LocateAll(a.ctx, members)
	}
}

// await returns the records of all nodes, or nil if they were not read.
func (a *readAhead) await() []meta.NodeRecord {
	a.work.Wait()
	return a.nodes
}

// stop ends the reads of an open that has failed.
func (a *readAhead) stop() {
	a.cancel()
	a.work.Wait()
}
