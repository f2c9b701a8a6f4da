package open

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
)

// requireSilence returns ErrWriterActive unless the owner in rec has been silent for long enough.
func (c *Client) requireSilence(ctx context.Context, rec *meta.LogRecord, need time.Duration) error {
	s, err := c.AskSilence(ctx, rec, nil, need)
	if err != nil || s.Duration >= min(need, conn.NeverHeard) {
		return err
	}
	if s.Promised > rec.Epoch || s.Deleted { // rec names the wrong opener
		log, err := c.Catalog.Load(ctx, rec.Name)
		if err != nil {
			return err
		}
		rec = &log.Record
	}
	return &failure.Error{Kind: failure.ErrWriterActive, Log: rec.Name, Epoch: rec.Epoch, Retryable: true,
		Err: fmt.Errorf("opened by %s and heard %v ago; try again when it has been silent for %v",
			cmp.Or(rec.Opener, "an unnamed client"), s.Duration.Round(time.Millisecond), need)}
}

// lostRace converts the error of a conditional open if another client acquired the epoch first. The
// result must not match ErrFenced, because the caller never owned the log.
func lostRace(name string, err error) error {
	var m *meta.Error
	if !errors.As(err, &m) || m.Kind != meta.ErrFenced {
		return err
	}
	return &failure.Error{Kind: failure.ErrWriterActive, Log: name, Epoch: m.Epoch, Retryable: true, Err: m.Err}
}
