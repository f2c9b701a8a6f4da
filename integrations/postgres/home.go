package postgres

import (
	"cmp"
	"context"
	"log/slog"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
)

// followLog receives WAL in each home of the log in turn. With one cluster, that is only one.
func (r *Receiver) followLog(ctx context.Context) error {
	h := own.Homing{
		Log:    r.config.Log,
		Logger: cmp.Or(r.config.Logger, slog.Default()),
		Waiting: func(err error) {
			r.update(func(s *ReceiverStats) {
				s.State = Connecting
				s.Problem = err.Error()
			})
		},
	}
	err := own.AtHome(ctx, r.listed, h, func(ctx context.Context, home *btrlog.Client) error {
		r.arrive(home)
		return r.receive(ctx)
	})
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// arrive forgets what the receiver has learnt in the former home. A promotion may have lost WAL, so
// the server is judged anew. And the failures there are no reason to back off here.
func (r *Receiver) arrive(home *btrlog.Client) {
	r.client = home
	r.reader = nil
	r.backoff = backoff{}
	r.wasted = 0
	r.failing.Store(false)
	clear(r.refused)
	clear(r.suspect)
}
