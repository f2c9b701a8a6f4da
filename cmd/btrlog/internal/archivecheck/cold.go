package archivecheck

import (
	"context"
	"errors"
	"sync"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/base/parallel"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// maxColdChecks limits the requests that the check of one log has in flight.
const maxColdChecks = 16

// doubts remembers the listed objects that may be in cold storage, so that a check needs no
// listing of its own.
type doubts struct {
	objstore.Store
	listed sync.Map // objstore.Info by key
}

func (d *doubts) List(ctx context.Context, prefix, after string, limit int) (objstore.Page, error) {
	page, err := d.Store.List(ctx, prefix, after, limit)
	for _, info := range page.Objects {
		if info.Cold != "" {
			d.listed.Store(info.Key, info)
		}
	}
	return page, err
}

// checkReadable fails if a reader of the records from first on may meet an object in cold storage.
func (d *doubts) checkReadable(ctx context.Context, c *archive.Contents, first protocol.LSN) error {
	needed := func(yield func(objstore.Info, error) bool) {
		for i := range c.Stored {
			s := &c.Stored[i]
			info, isDoubted := d.listed.Load(s.Name)
			if isDoubted && s.Key.Last >= first && !s.Replaced && !yield(info.(objstore.Info), nil) {
				return
			}
		}
	}
	return parallel.Each(ctx, maxColdChecks, needed, func(ctx context.Context, listed objstore.Info) error {
		err := objstore.CheckReadable(ctx, d.Store, listed)
		timelimit.Progress(ctx)
		if err != nil && !errors.Is(err, objstore.ErrNotFound) { // a merge or a trim may have removed it
			return err
		}
		d.listed.Delete(listed.Key)
		return nil
	})
}
