package read

import (
	"context"
	"time"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// WriterSilence implements btrlog.Reader.WriterSilence.
func (r *Reader) WriterSilence(ctx context.Context) (time.Duration, error) {
	const op = "query writer silence"
	if r.client.Closed() {
		return 0, failure.Closed(op, r.name)
	}
	ctx, done := r.client.CallContext(ctx)
	defer done()
	for {
		rec, nodes := r.writerView()
		s, err := r.client.AskSilence(ctx, rec, nodes, 0)
		if err != nil || s.Outdates(rec) {
			if failed := r.reload(ctx); failed != nil {
				if err == nil || !failure.IsUnavailable(failed) {
					err = failed
				}
			} else if now, _ := r.writerView(); now.Epoch != rec.Epoch || now.Ensemble != rec.Ensemble {
				continue
			}
		}
		if err != nil {
			return 0, r.client.Finish(op, r.name, err)
		}
		return s.Duration, nil
	}
}

// writerView returns the cached metadata and its ensemble.
func (r *Reader) writerView() (*meta.LogRecord, protocol.Ensemble) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.metadata, r.merge.View().Ensemble
}
