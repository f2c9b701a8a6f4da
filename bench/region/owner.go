package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
	"github.com/btrlog/btrlog/retry"
)

const ownedLog = "owned"

// owners is a program on own.Run and its standby. Both list both clusters, and share a ledger.
type owners struct {
	ledger ledger
	stop   func() error
}

func startOwners(ctx context.Context, w *world) *owners {
	o := &owners{ledger: ledger{lanes: 1}}
	o.stop = inBackground(ctx, func(ctx context.Context) error {
		return together(ctx, w.regions(), func(ctx context.Context, r *region) error { return o.run(ctx, r.world) })
	})
	return o
}

func (o *owners) run(ctx context.Context, w *world) error {
	client, err := w.connectToBoth(ctx)
	if err != nil {
		return err
	}
	cfg := own.Config{
		Log:    ownedLog,
		Mark:   btrlog.Mark{Kind: "region-owner"},
		Create: &btrlog.LogOptions{},
		Logger: slog.New(slog.DiscardHandler),
	}
	err = own.Run(ctx, client, cfg, func(ctx context.Context, log *own.Log) error {
		return o.serve(ctx, log, w.writeEvery())
	})
	return errors.Join(err, client.Close())
}

func (o *owners) serve(ctx context.Context, log *own.Log, every time.Duration) error {
	for retry.Sleep(ctx, every) == nil {
		err := o.ledger.record(func(id int64, value string) error {
			return commit(ctx, log.Writer, fmt.Appendln(nil, id, value))
		})
		if err != nil {
			return err
		}
	}
	return nil
}
