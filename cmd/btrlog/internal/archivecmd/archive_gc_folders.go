package archivecmd

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/archive/folders"
	"github.com/btrlog/btrlog/internal/base/inorder"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// sweepFolders reports the objects beside all deleted logs, and deletes them if sure is set. It
// returns why others stay.
func sweepFolders(
	ctx context.Context, store objstore.Store, catalog *meta.Catalog, sure bool, report func(archive.Garbage) error,
) (spared []string, _ error) {
	sweeper := folders.New(store, catalog)
	sweep := sweeper.Forecast
	if sure {
		sweep = sweeper.Sweep
	}
	found := func(log protocol.LogID, object objstore.Info) error {
		return report(archive.Garbage{Key: object.Key, Size: object.Size, Log: log, Why: archive.OfDeletedLog})
	}

	var unusable error // it must not keep the other logs from being swept
	for log := range inorder.Map(ctx, parallelGC, sweeper.Logs(ctx), catalog.ForScans().IsDeleted) {
		timelimit.Progress(ctx)
		if log.Last && !sure && errors.Is(log.Err, objstore.ErrDenied) {
			return append(spared, "the objects beside deleted logs are not shown; that needs the right admin"), nil
		}
		if meta.Unusable(log.Err) {
			unusable = cmp.Or(unusable, log.Err)
			continue
		}
		if log.Err != nil {
			return spared, log.Err
		}
		if !log.Out {
			continue
		}
		remains, err := sweep(ctx, log.In, found)
		if err != nil {
			return spared, err
		}
		spared = append(spared, remains.Spared...)
	}
	slices.Sort(spared)
	return slices.Compact(spared), unusable
}
