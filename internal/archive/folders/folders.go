// Package folders sweeps the objects that programs keep beside a log, once that log is deleted.
// Clients, the nodes' collectors and 'btrlog archive gc' all use it.
//
// It deletes an object only if the deletion of the object's log is on record (GA4). That is final,
// and an id is never reused. Any number of processes may therefore sweep a log at once, and each
// may pause or die at any request.
//
// It spares what is meant to outlive a log:
//
//   - proofs, and any other folder that is not in Swept;
//   - a mount's folder, if a fork may share its chunks (mount.go);
//   - a volume's description, while the driver for Kubernetes needs it (volume.go).
package folders

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strconv"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/base/inorder"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// Swept lists the folders whose objects go with their log. Each lies directly below the cluster's
// root, and has a directory for each log's id.
var Swept = []string{"copies", "kafka", "mirror", mountFolder, othersFolder, "pg"}

const (
	// deletesAtOnce limits the requests that one sweep has in flight.
	deletesAtOnce = 8
	// attempts limits the tries of one request.
	attempts = 6
	// maxDocumentBytes limits an index or a description.
	maxDocumentBytes = 8 << 20
)

// ErrNotDeleted is the cause of a meta.ErrInvalid for a log that exists, or that has no record.
var ErrNotDeleted = errors.New("its deletion is not on record, so its objects stay")

// Sweeper sweeps the logs of one cluster. It is safe for concurrent use.
type Sweeper struct {
	store   objstore.Store
	root    string
	catalog *meta.Catalog
}

// New returns a Sweeper for the cluster of a catalog, which must use the same bucket.
func New(store objstore.Store, catalog *meta.Catalog) *Sweeper {
	return &Sweeper{store: store, root: catalog.Root(), catalog: catalog.ForScans()}
}

// Tally is the inner form of btrlog.Remains, which documents the fields.
type Tally struct {
	Objects, Bytes int64
	Spared         []string
}

// Report learns of each object that a sweep has deleted, or would. The calls are sequential.
type Report func(log protocol.LogID, object objstore.Info) error

// sweep is one call of Sweep or Forecast.
type sweep struct {
	*Sweeper
	report Report
	tally  Tally
	// forecast is the log that counts as deleted, or zero if objects are really deleted.
	forecast protocol.LogID
}

// Sweep deletes the objects beside a log, or returns ErrNotDeleted. It goes on with the deleted
// mounts whose chunks only this log has kept. The function report may be nil.
func (s *Sweeper) Sweep(ctx context.Context, id protocol.LogID, report Report) (Tally, error) {
	deleted, err := s.catalog.IsDeleted(ctx, id)
	if err != nil {
		return Tally{}, err
	}
	if !deleted {
		return Tally{}, &meta.Error{Op: "sweep", Object: "log id " + id.String(), Kind: meta.ErrInvalid,
			Err: ErrNotDeleted}
	}
	w := &sweep{Sweeper: s, report: report}
	err = w.log(ctx, id)
	return w.tally, err
}

// Forecast is like Sweep if the log were deleted, but changes nothing and leaves out other logs.
func (s *Sweeper) Forecast(ctx context.Context, id protocol.LogID, report Report) (Tally, error) {
	if id == 0 {
		return Tally{}, nil
	}
	w := &sweep{Sweeper: s, report: report, forecast: id}
	err := w.log(ctx, id)
	return w.tally, err
}

func (w *sweep) log(ctx context.Context, id protocol.LogID) error {
	for _, folder := range Swept {
		var err error
		switch folder {
		case mountFolder:
			err = w.mount(ctx, id)
		case othersFolder:
			err = w.others(ctx, id)
		default:
			err = w.folder(ctx, folder, id, "")
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *Sweeper) prefix(folder string, id protocol.LogID) string {
	return s.root + folder + "/" + id.String() + "/"
}

// folder deletes the objects of a log in one folder, except the one with the given name.
func (w *sweep) folder(ctx context.Context, folder string, id protocol.LogID, except string) error {
	prefix := w.prefix(folder, id)
	return w.remove(ctx, id, func(yield func(objstore.Info, error) bool) {
		for object, err := range w.list(ctx, prefix) {
			if (err != nil || object.Key != prefix+except) && !yield(object, err) {
				return
			}
		}
	})
}

func (w *sweep) removeOne(ctx context.Context, id protocol.LogID, object objstore.Info) error {
	return w.remove(ctx, id, func(yield func(objstore.Info, error) bool) { yield(object, nil) })
}

func (w *sweep) remove(ctx context.Context, id protocol.LogID, objects iter.Seq2[objstore.Info, error]) error {
	remove := func(ctx context.Context, object objstore.Info) (struct{}, error) {
		if w.forecast != 0 {
			return struct{}{}, nil
		}
		return struct{}{}, repeat(ctx, func() error { return w.store.Delete(ctx, object.Key) })
	}
	for r := range inorder.Map(ctx, deletesAtOnce, objects, remove) {
		if r.Err != nil {
			return r.Err
		}
		w.tally.Objects++
		w.tally.Bytes += r.In.Size
		if w.report == nil {
			continue
		}
		if err := w.report(id, r.In); err != nil {
			return err
		}
	}
	return nil
}

func (w *sweep) spare(prefix, why string) {
	w.tally.Spared = append(w.tally.Spared, prefix+" stays, because "+why)
}

// isDeleted is false in doubt, as for a log whose record the caller may not read.
func (w *sweep) isDeleted(ctx context.Context, id protocol.LogID) (bool, error) {
	if id == w.forecast && id != 0 {
		return true, nil
	}
	deleted, err := w.catalog.IsDeleted(ctx, id)
	if errors.Is(err, objstore.ErrDenied) || meta.Unusable(err) {
		return false, nil
	}
	return deleted, err
}

func (s *Sweeper) list(ctx context.Context, prefix string) iter.Seq2[objstore.Info, error] {
	return func(yield func(objstore.Info, error) bool) {
		for after, more := "", true; more; {
			page, err := s.page(ctx, prefix, after)
			if err != nil {
				yield(objstore.Info{}, err)
				return
			}
			for _, object := range page.Objects {
				after = object.Key
				if !yield(object, nil) {
					return
				}
			}
			more = page.More && len(page.Objects) > 0
		}
	}
}

// page does not trust a listing to keep to its prefix, because each key in it may be deleted.
func (s *Sweeper) page(ctx context.Context, prefix, after string) (page objstore.Page, err error) {
	err = repeat(ctx, func() error {
		page, err = s.store.List(ctx, prefix, after, 0)
		return err
	})
	for _, object := range page.Objects {
		if !strings.HasPrefix(object.Key, prefix) || object.Key <= after {
			return objstore.Page{}, fmt.Errorf("the listing of %s is out of order, or has the key %q", prefix,
				object.Key)
		}
		after = object.Key
	}
	return page, err
}

func (s *Sweeper) read(ctx context.Context, key string) (body []byte, info objstore.Info, err error) {
	err = repeat(ctx, func() error {
		body, info, err = objstore.ReadAll(ctx, s.store, key, maxDocumentBytes)
		return err
	})
	info.Key = key
	return body, info, err
}

// LogsAfter returns the next logs that have objects in a folder, as far as one page shows them. The
// flag more means that further logs may follow the last of them.
func (s *Sweeper) LogsAfter(
	ctx context.Context, folder string, after protocol.LogID,
) (logs []protocol.LogID, more bool, _ error) {
	prefix := s.root + folder + "/"
	cursor := prefix + after.String() + "0" // '0' follows '/'
	for {
		page, err := s.page(ctx, prefix, cursor)
		if err != nil {
			return nil, false, err
		}
		for _, object := range page.Objects {
			cursor = object.Key
			directory, _, inside := strings.Cut(strings.TrimPrefix(object.Key, prefix), "/")
			id, ok := parseID(directory)
			if inside && ok && (len(logs) == 0 || logs[len(logs)-1] != id) {
				logs = append(logs, id)
			}
		}
		more = page.More && len(page.Objects) > 0
		if !more || len(logs) > 0 {
			return logs, more, nil
		}
	}
}

// Logs yields each log that has objects in a folder of Swept, once.
func (s *Sweeper) Logs(ctx context.Context) iter.Seq2[protocol.LogID, error] {
	return func(yield func(protocol.LogID, error) bool) {
		seen := map[protocol.LogID]bool{}
		for _, folder := range Swept {
			for after, more := protocol.LogID(0), true; more; {
				var logs []protocol.LogID
				var err error
				if logs, more, err = s.LogsAfter(ctx, folder, after); err != nil {
					yield(0, err)
					return
				}
				for _, after = range logs {
					if !seen[after] && !yield(after, nil) {
						return
					}
					seen[after] = true
				}
			}
		}
	}
}

func parseID(text string) (protocol.LogID, bool) {
	number, err := strconv.ParseUint(text, 16, 64)
	id := protocol.LogID(number)
	return id, err == nil && id != 0 && id.String() == text
}

// repeat runs an idempotent request until it has a definite result.
func repeat(ctx context.Context, request func() error) error {
	pauses := retry.Backoff{First: 20 * time.Millisecond, Longest: 2 * time.Second}
	for attempt := 1; ; attempt++ {
		err := request()
		if !objstore.Retryable(err) && !errors.Is(err, objstore.ErrUnknown) {
			timelimit.Progress(ctx)
			return err
		}
		if attempt == attempts || retry.Sleep(ctx, pauses.Next()) != nil {
			return fmt.Errorf("%w: %w", archive.ErrUnavailable, err)
		}
	}
}
