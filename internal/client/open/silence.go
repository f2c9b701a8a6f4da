package open

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
)

// RequireSilence implements takeover.Network.
func (h host) RequireSilence(ctx context.Context, rec *meta.LogRecord, need time.Duration) error {
	s, err := h.AskSilence(ctx, rec, nil, need)
	if err != nil || s.Duration >= min(need, conn.NeverHeard) {
		return err
	}
	if s.Promised > rec.Epoch || s.Deleted { // rec names the wrong opener
		log, err := h.Catalog.Load(ctx, rec.Name)
		if err != nil {
			return err
		}
		rec = &log.Record
	}
	return &failure.Error{Kind: failure.ErrWriterActive, Log: rec.Name, Epoch: rec.Epoch, Retryable: true,
		Err: fmt.Errorf("opened by %s and heard %v ago; try again when it has been silent for %v",
			cmp.Or(rec.Opener, "an unnamed client"), s.Duration.Round(time.Millisecond), need)}
}
