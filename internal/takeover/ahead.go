package takeover

import (
	"context"

	"github.com/btrlog/btrlog/internal/meta"
)

// readAhead reads what an open needs after its epoch, while that epoch is being written. It changes
// nothing, and ignores errors, because the open then makes the same requests itself.
type readAhead struct {
	client *Client
	task   Task              // nil until it has begun
	nodes  []meta.NodeRecord // for a log that has none yet
}

// after extends admit, which may be nil. The reads begin when a record has passed it.
func (a *readAhead) after(ctx context.Context, admit func(*meta.LogRecord) error) func(*meta.LogRecord) error {
	return func(rec *meta.LogRecord) error {
		if admit != nil {
			if err := admit(rec); err != nil {
				return err
			}
		}
		if a.task == nil {
			ensemble := rec.Ensemble
			a.task = a.client.host.Beside(ctx, func(ctx context.Context) { a.read(ctx, ensemble) })
		}
		return nil
	}
}

// read fills the caches of the catalog and the host.
func (a *readAhead) read(ctx context.Context, ensemble string) {
	c := a.client
	if ensemble == "" {
		a.nodes, _ = c.host.NodeRecords(ctx)
		return
	}
	if members, err := c.catalog.LoadEnsemble(ctx, ensemble); err == nil {
		c.host.Locate(ctx, members)
	}
}

// await returns the records of all nodes, or nil if they were not read.
func (a *readAhead) await() []meta.NodeRecord {
	if a.task != nil {
		a.task.Wait()
	}
	return a.nodes
}

// stop ends the reads of an open that has failed.
func (a *readAhead) stop() {
	if a.task != nil {
		a.task.Stop()
	}
}
