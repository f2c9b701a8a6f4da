package read

import (
	"context"
	"errors"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// archivedViewAge is how long Archived relies on the log's metadata. Nodes that have all been
	// replaced may go on answering, and nothing in their replies shows that.
	archivedViewAge = time.Minute
	// AwaitArchived asks at intervals that grow from the first of these to the second.
	minArchivePoll = 10 * time.Millisecond
	maxArchivePoll = time.Second
)

// Archived implements btrlog.Reader.Archived.
func (r *Reader) Archived(ctx context.Context) (protocol.LSN, error) {
	const op = "query archive"
	if r.client.Closed() {
		return 0, failure.Closed(op, r.name)
	}
	ctx, done := r.client.CallContext(ctx)
	defer done()
	through, err := r.archivedNow(ctx)
	return through, r.client.Finish(op, r.name, err)
}

// AwaitArchived implements btrlog.Reader.AwaitArchived. It calls hasten, if that is not nil, each
// time that it finds lsn unarchived.
func (r *Reader) AwaitArchived(ctx context.Context, lsn protocol.LSN, hasten func()) error {
	var archived protocol.LSN
	pauses := retry.Backoff{First: minArchivePoll, Longest: maxArchivePoll}
	for {
		through, err := r.Archived(ctx)
		if err != nil && ctx.Err() == nil && !failure.IsUnavailable(err) {
			return err
		}
		if through > archived {
			archived = through
			timelimit.Moved(ctx) // the nodes work through a backlog
		}
		if archived >= lsn {
			return nil
		}
		if hasten != nil {
			hasten()
		}
		if retry.Sleep(ctx, pauses.Next()) != nil {
			return failure.Waited("archive", r.name, ctx,
				"waiting for the nodes to archive LSN %d; they have archived up to %d", lsn, archived)
		}
	}
}

func (r *Reader) archivedNow(ctx context.Context) (protocol.LSN, error) {
	if r.archiveOnly {
		return r.archivePrefix(ctx)
	}
	through, answered := r.askArchived(ctx)
	if answered && !r.mayHaveMoved() {
		return through, nil
	}
	if err := r.reload(ctx); err != nil {
		return 0, err
	}
	through, answered = r.askArchived(ctx)
	if !answered {
		return 0, &failure.Error{Kind: failure.ErrUnavailable, Retryable: true,
			Err: errors.New("none of the log's nodes answered")}
	}
	return through, nil
}

// mayHaveMoved reports whether the reader may be asking nodes that no longer have the log.
func (r *Reader) mayHaveMoved() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	neverOpened := len(r.merge.View().Ensemble) == 0
	return neverOpened || r.merge.NeedsRecord() || time.Since(r.loadedAt) > archivedViewAge
}

// askArchived is like AskArchived, and also reports whether a node answered, if the log has any.
func (r *Reader) askArchived(ctx context.Context) (through protocol.LSN, answered bool) {
	view := r.View()
	q := r.inquire(ctx, view.Ensemble, protocol.Read{Log: r.id}, conn.AskTimeout)
	defer q.close()
	q.askAll(func() bool { return false })
	return max(r.archived(), view.TrimBefore-1), q.replied() > 0 || len(view.Ensemble) == 0
}
